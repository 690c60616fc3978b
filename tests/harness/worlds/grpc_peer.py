"""A server and a client of grpcio, for a node's network. Messages are plain bytes."""

import asyncio

import grpc

PORT = 50051


class GrpcPeer:
    async def serve(self):
        self.paid, self.jobs = [], asyncio.Queue()

        async def pay(request, context):
            await context.send_initial_metadata([("stage", "begun")])
            await asyncio.sleep(0.02)
            self.paid.append(request)
            return b"paid"

        async def refuse(request, context):
            await context.abort(grpc.StatusCode.NOT_FOUND, "secret")

        async def poll(request, context):
            return await self.jobs.get()

        async def chat(requests, context):
            async for request in requests:
                yield b"noted"
                yield request

        unary = {"Pay": pay, "Refuse": refuse, "Poll": poll}
        methods = {name: grpc.unary_unary_rpc_method_handler(one) for name, one in unary.items()}
        methods["Chat"] = grpc.stream_stream_rpc_method_handler(chat)
        self.server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("shop.Shop", methods)])
        self.server.add_insecure_port(f"0.0.0.0:{PORT}")
        await self.server.start()

    async def list_paid(self):
        return self.paid

    async def add_job(self, job):
        self.jobs.put_nowait(job)

    async def connect(self, address):
        options = [("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]
        self.channel = grpc.aio.insecure_channel(f"{address}:{PORT}", options)

    async def call(self, method, request, is_compressed=False, timeout=60):
        """Return the response, or the name of the error."""
        await self.channel.channel_ready()
        try:
            return await self.channel.unary_unary(f"/shop.Shop/{method}")(
                request, timeout=timeout, compression=grpc.Compression.Gzip if is_compressed else None
            )
        except grpc.RpcError as error:
            return error.code().name

    async def chat(self, requests):
        stream = self.channel.stream_stream("/shop.Shop/Chat")()
        for request in requests:
            await stream.write(request)
            assert [await stream.read(), await stream.read()] == [b"noted", request]
        await stream.done_writing()
        await stream.code()
