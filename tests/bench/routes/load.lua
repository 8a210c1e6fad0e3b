-- For wrk. Arguments: method, prefix of the keys, keys (0: a new one each time), a name for
-- this run, requests. It ends after exactly so many, so a busy machine does the same work.
local made, begun, answered, failed = 0, 0, 0, 0

function init(args)
  method, prefix, keys, run, total = args[1], args[2], tonumber(args[3]), args[4], tonumber(args[5])
end

function delay()
  begun = begun + 1
  return begun <= total and 0 or 3600000
end

function request()
  made = made + 1
  local key = keys > 0 and made % keys or run .. "-" .. made
  local id = string.format("%08x-%s-%d", math.random(0, 2147483647), run, made)
  return wrk.format(method, "/carts/" .. prefix .. key .. "/tea", {["Idempotency-Key"] = id})
end

function response(status)
  answered, failed = answered + 1, failed + (status == 200 and 0 or 1)
  if answered == total then
    print("failed " .. failed)
    io.stdout:flush()
    os.exit(0)
  end
end
