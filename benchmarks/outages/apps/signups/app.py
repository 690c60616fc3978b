"""An API that stores accounts in PostgreSQL, through an asynchronous pool. Each request has a deadline."""

import asyncio
from collections.abc import AsyncIterator

import psycopg
from aiohttp import web
from psycopg_pool import AsyncConnectionPool

DEADLINE_SECONDS = 2


async def open_pool(app: web.Application) -> AsyncIterator[None]:
    async with AsyncConnectionPool("host=db user=postgres connect_timeout=5 tcp_user_timeout=10000") as pool:
        app["pool"] = pool
        yield


async def sign_up(request: web.Request) -> web.Response:
    try:
        async with asyncio.timeout(DEADLINE_SECONDS), request.app["pool"].connection() as connection:
            await connection.execute("insert into accounts values (%s)", [request.match_info["id"]])
    except (psycopg.OperationalError, TimeoutError) as error:
        print("could not store an account:", repr(error), flush=True)
        return web.Response(status=503)
    return web.Response()


app = web.Application()
app.cleanup_ctx.append(open_pool)
app.router.add_post("/accounts/{id}", sign_up)
web.run_app(app, port=8080)
