-- Stores an order in a hash, and its due time in a sorted set.
local order, due = ARGV[1], ARGV[2]
redis.call('HSET', KEYS[1], order, due)
return redis.call('ZADD', KEYS[2], due, order)
