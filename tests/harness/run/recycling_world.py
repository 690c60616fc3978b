"""A virtual world in which a worker without clients does a job for each write, and exits after some.

The worker's command is `worker USUAL AFTER STATUS`. Each process exits with STATUS at job number USUAL, or at
number AFTER once any node has been paused. 0 means never.
"""

from planted_world import Virtual, VirtualCluster

from splitbrain.harness.worlds import Exit


class Recycling(Virtual):
    name = "recycling_world:Recycling"

    async def open(self, nodes, directory, seed):
        return _Cluster(nodes, directory)


class _Cluster(VirtualCluster):
    _was_paused, _jobs, _limits = False, 0, (0, 0)

    async def start(self, node, argv, env, user=None):
        if node == "worker":
            *self._limits, self._status = map(int, argv[-3:])
            self._jobs, argv = 0, argv[:2]
        await super().start(node, argv, env, user)
        if server := self._processes[node].server:
            respond = server.respond

            def respond_and_work(method, *request):
                if method != "GET":
                    self._loop.call_soon(self._do_job)
                return respond(method, *request)

            server.respond = respond_and_work

    async def pause(self, node):
        self._was_paused = True
        await super().pause(node)

    def _do_job(self):
        self._jobs += 1
        if 0 < self._limits[self._was_paused] <= self._jobs and self.is_process_running("worker"):
            self._restarts["worker"] = self._loop.create_task(self._restart("worker"))
            self._end(Exit("worker", f"exit status {self._status}", expected=False, returncode=self._status))
