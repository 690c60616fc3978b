-module(store).
-export([main/1, init/1, handle_cast/2, commit/1]).

init(State) -> {ok, State}.
handle_cast(server, State) -> {noreply, [lists:nth(5, State)]};
handle_cast(disk, _) -> ok = file:write_file("/dev/full", "entry");
handle_cast(timeout, _) -> gen_server:call(spawn(timer, sleep, [100]), read, 1).
commit(Index) -> 3 = Index.

main([boot]) -> store:commit(17);
main([process]) -> spawn(store, commit, [17]), timer:sleep(1000);
main([Case]) ->
    {ok, Server} = gen_server:start(store, [], []),
    gen_server:cast(Server, Case),
    timer:sleep(1000).
