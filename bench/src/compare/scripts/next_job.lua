-- Finishes the job that a worker holds, if any, and returns the next one under a lock, or null.
-- The server keeps which job that is, because the load generator reads no replies.
local jobs, worker, kept = KEYS[1], ARGV[1], tonumber(ARGV[2])
local function announce(event, id)
  redis.call('XADD', jobs .. 'events', 'MAXLEN', '~', 10000, '*', 'event', event, 'job', id)
end

local held = redis.call('HGET', jobs .. 'held', worker)
if held then
  if redis.call('GET', jobs .. held .. ':lock') ~= worker then
    return redis.error_reply('ERR the lock of job ' .. held .. ' is lost')
  end
  redis.call('DEL', jobs .. held .. ':lock')
  redis.call('HDEL', jobs .. 'held', worker)
  redis.call('LREM', jobs .. 'active', -1, held)
  redis.call('HSET', jobs .. held, 'result', 'sent')
  redis.call('ZADD', jobs .. 'finished', held, held)
  if redis.call('ZCARD', jobs .. 'finished') > kept then
    redis.call('DEL', jobs .. redis.call('ZPOPMIN', jobs .. 'finished')[1])
  end
  announce('finished', held)
end

local id = redis.call('RPOPLPUSH', jobs .. 'wait', jobs .. 'active')
if not id then
  return false
end
redis.call('SET', jobs .. id .. ':lock', worker, 'PX', 600000)
redis.call('HSET', jobs .. 'held', worker, id)
redis.call('HINCRBY', jobs .. id, 'started', 1)
announce('active', id)
if redis.call('LLEN', jobs .. 'wait') > 0 then
  redis.call('ZADD', jobs .. 'marker', 0, 'ready')
end
return { id, redis.call('HGETALL', jobs .. id) }
