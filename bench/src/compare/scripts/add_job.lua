-- Stores a job, queues it, and sets the marker on which workers wait.
local jobs, data = KEYS[1], ARGV[1]
local options = cmsgpack.unpack(cmsgpack.pack({ attempts = 3, delay = 0 }))
local id = redis.call('INCR', jobs .. 'id')
redis.call('HSET', jobs .. id, 'name', 'mail', 'data', data, 'options', cjson.encode(options))
redis.call('LPUSH', jobs .. 'wait', id)
if redis.call('HEXISTS', jobs .. 'meta', 'paused') == 0 then
  redis.call('ZADD', jobs .. 'marker', 0, 'ready')
end
redis.call('XADD', jobs .. 'events', 'MAXLEN', '~', 10000, '*', 'event', 'waiting', 'job', id)
return id
