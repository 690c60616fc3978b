"""An API that stores a newsletter's subscribers in Redis, through a bounded pool of connections."""

from aiohttp import web
from redis.asyncio import BlockingConnectionPool, Redis
from redis.exceptions import RedisError

pool = BlockingConnectionPool(host="redis", max_connections=50, timeout=None, socket_timeout=5)
db = Redis(connection_pool=pool)


async def subscribe(request: web.Request) -> web.Response:
    try:
        await db.sadd("subscribers", request.match_info["id"])
    except RedisError as error:
        print("could not subscribe:", error, flush=True)
        return web.Response(status=503)
    return web.Response()


app = web.Application()
app.router.add_post("/subscribers/{id}", subscribe)
web.run_app(app, port=8080)
