-- Builds the globals that scripts see, from Rust functions and the tables behind read-only stand-ins.
-- Errors name lines of this file, and scripts can store errors: no line up to `bind` may move.
local base, libraries, stock, real = ...
local debug, setfenv, loadstring, setmetatable = debug, setfenv, loadstring, setmetatable
local xpcall, type, error, resume = base.xpcall, type, error, coroutine.resume
local byte = string.byte
local create, running = coroutine.create, coroutine.running

-- A stand-in represents a read-only table. It is empty and stays so: rawset and
-- table.insert, which bypass metatables, refuse it.
-- The visible metatable of stand-ins.
local nothing = setmetatable({}, { __newindex = base.readonly, __metatable = false })
real[nothing] = {}

local function protect(table)
  local stand_in = {}
  real[stand_in] = table
  return setmetatable(stand_in, { __index = table, __newindex = base.readonly, __metatable = nothing })
end

local function keep(names, from)
  local kept = {}
  for _, name in ipairs(names) do
    kept[name] = from[name]
  end
  return kept
end

local globals = keep({
  'assert', 'error', 'ipairs', 'rawequal', 'rawget', 'select', 'tonumber', 'type', 'unpack',
  '_VERSION',
}, _G)
for _, name in ipairs({ 'pairs', 'next', 'rawset', 'tostring', 'pcall', 'xpcall', 'getmetatable' }) do
  globals[name] = base[name]
end
local environment = protect(globals)
globals._G = environment

-- The amount of garbage depends on earlier scripts, so it is not revealed.
globals.collectgarbage = function() return 0 end
globals.gcinfo = function() return 0 end

globals.setmetatable = function(table, metatable)
  if real[table] then
    error('Attempt to modify a readonly table', 0)
  end
  return setmetatable(table, metatable)
end

globals.loadstring = function(text, name)
  if type(text) == 'string' and byte(text) == 27 then
    return nil, 'attempt to load a binary chunk'
  end
  local loaded, problem = loadstring(text, name)
  if loaded then
    setfenv(loaded, environment)
  elseif problem == 'not enough memory' then
    base.out_of_memory()
  end
  return loaded, problem
end
globals.load = function(reader, name)
  if type(reader) ~= 'function' then
    error("bad argument #1 to 'load' (function expected, got " .. type(reader) .. ')', 2)
  end
  local pieces = {}
  while true do
    local piece = reader()
    if piece == nil or piece == '' then
      break
    end
    pieces[#pieces + 1] = piece
  end
  return globals.loadstring(table.concat(pieces), name or '=(load)')
end

-- Guarded functions. Methods of strings are found in the same table.
for library, replacements in pairs(stock) do
  for name, replacement in pairs(replacements) do
    _G[library][name] = replacement
  end
end

-- The main coroutine of a script, which is hidden from it.
local outermost
local coroutines = keep({ 'create', 'resume', 'status', 'wrap', 'yield' }, coroutine)
coroutines.running = function()
  local this = running()
  if this ~= outermost then
    return this
  end
  return nil
end

globals.coroutine = protect(coroutines)
globals.table = protect(table)
string.dump = base.dump
globals.string = protect(string)
math.random, math.randomseed = base.random, base.randomseed
globals.math = protect(math)
for name, library in pairs(libraries.unwrapped) do
  globals[name] = protect(library)
end
-- They stay where they are in the table, so its order does not change.
globals.KEYS, globals.ARGV = false, false
setmetatable(globals, { __index = base.missing })

-- While a library is loaded, it sees the functions for that and nothing else.
local loading = { redis = protect(setmetatable(libraries.loading, { __index = base.missing })) }
local loading_environment = protect(setmetatable(loading, { __index = base.missing }))
-- The globals of its functions.
local calling = {}
for name, value in pairs(globals) do
  calling[name] = value
end
calling.redis = protect(libraries.calling)
local calling_environment = protect(setmetatable(calling, { __index = base.missing }))
calling._G = calling_environment
calling.KEYS, calling.ARGV = nil, nil
-- A library has one environment, which changes its nature when it has been loaded.
local library_index = { __newindex = base.readonly, __metatable = nothing }
local library_environment = setmetatable({}, library_index)
real[library_environment] = calling

-- Where an error happened: in the innermost function of the script.
local function explain(problem)
  if type(problem) == 'userdata' then
    return problem
  end
  local level = 2
  local place = debug.getinfo(level, 'Sl')
  while place and (place.what == 'C' or place.source == '=redis') do
    level = level + 1
    place = debug.getinfo(level, 'Sl')
  end
  if type(problem) ~= 'table' then
    problem = { err = 'ERR ' .. base.tostring(problem) }
  end
  if place then
    problem.source = place.source
    problem.line = place.currentline
  end
  return problem
end

-- Makes a compiled library ready to be run.
local function prepare_library(compiled)
  library_index.__index = loading
  return setfenv(compiled, library_environment)
end

-- The first function of the coroutine in which user code runs. Its instructions count as steps, and
-- its frames as depth.
local function explained(body)
  return xpcall(body, explain)
end

-- Creates the coroutine for user code. It keeps the depth of C calls at which it is resumed here.
local function new_coroutine()
  outermost = create(function() end)
  assert(resume(outermost))
  return outermost
end

-- Adds what scripts see since level 7: Valkey's name for `redis`, and the metatable of arrays that
-- `cjson` decodes.
local function add_level_7()
  globals.server = globals.redis
  calling.server = calling.redis
  loading.server = loading.redis
  base.mark_arrays(protect)
end

-- Makes a function of a library ready to be run. The library has just been loaded, or is kept as it
-- was then (`snapshot.rs`).
--
-- All libraries share their environment, so it must be told each time that none is being loaded.
local function bind(callback, keys, arguments)
  library_index.__index = calling
  return function()
    return callback(keys, arguments)
  end
end

-- Functions that scripts see since level 6.
if base.environments then
  local newproxy, metatable_of = newproxy, getmetatable
  globals.getfenv, globals.setfenv = base.environments(environment)
  -- The visible metatable of a proxy. Writes go through to the real one, except for a finalizer.
  local views = setmetatable({}, { __mode = 'k' })
  globals.getmetatable = base.metatables(views)
  globals.newproxy = function(like)
    if like ~= nil and type(like) ~= 'boolean' and views[like] == nil then
      error("bad argument #1 to 'newproxy' (boolean or proxy expected)", 2)
    end
    local proxy = newproxy(like)
    local metatable = metatable_of(proxy)
    if like == true then
      views[proxy] = setmetatable({}, {
        __index = metatable,
        __newindex = function(_, name, value)
          if name ~= '__gc' then
            metatable[name] = value
          end
        end,
        __metatable = false,
      })
    elseif like then
      views[proxy] = views[like]
    end
    return proxy
  end
  calling.getfenv, calling.setfenv = base.environments(calling_environment)
  calling.getmetatable, calling.newproxy = globals.getmetatable, globals.newproxy
end

if base.has_server then
  add_level_7()
end

return globals, 'KEYS', 'ARGV', environment, explained, new_coroutine, prepare_library, bind
