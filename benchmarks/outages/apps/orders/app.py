"""An API that looks up a price in Redis, and stores the order there. Each request has a deadline."""

import asyncio

from aiohttp import web
from redis.asyncio import Redis
from redis.exceptions import RedisError

PRODUCTS = 100
DEADLINE_SECONDS = 1

db = Redis(host="redis", decode_responses=True)


def get_price_key(order: str) -> str:
    return f"price:{int(order) % PRODUCTS}"


async def set_prices(request: web.Request) -> web.Response:
    await db.mset({f"price:{product}": 100 + product for product in range(PRODUCTS)})
    return web.Response()


async def place_order(request: web.Request) -> web.Response:
    order = request.match_info["id"]
    try:
        async with asyncio.timeout(DEADLINE_SECONDS):
            price = await db.get(get_price_key(order))
            await db.hset("orders", order, price)
    except (RedisError, TimeoutError) as error:
        print("could not place an order:", repr(error), flush=True)
        return web.Response(status=503)
    return web.Response()


async def list_mispriced(request: web.Request) -> web.Response:
    orders = await db.hgetall("orders")
    prices = await db.mget(list(map(get_price_key, orders))) if orders else []
    return web.json_response([one for one, price in zip(orders, prices, strict=True) if orders[one] != price])


app = web.Application()
app.router.add_put("/prices", set_prices)
app.router.add_post("/orders/{id}", place_order)
app.router.add_get("/mispriced", list_mispriced)
web.run_app(app, port=8080)
