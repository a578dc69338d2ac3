-- A rate limiter with a fixed window, which also keeps its last verdict.
local used = redis.call('INCR', KEYS[1])
if used == 1 then
  redis.call('PEXPIRE', KEYS[1], ARGV[1])
end
redis.call('HSET', KEYS[2], 'verdict', cjson.encode({ caller = KEYS[1], used = used }))
return used
