require "logger"

def pay(order)
  order.price
end

begin
  pay(nil)
rescue NoMethodError => error
  ARGV[0] == "logged" ? Logger.new($stdout).error(error) : raise
end
