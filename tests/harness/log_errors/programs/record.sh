#!/bin/bash
# Runs the programs, and writes their output to ../samples. The tests then need no compilers.
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cp "$here"/?tore.* "$work" && cd "$work" || exit

record() { "${@:2}" 2>&1 | sed "s|$work|/app|g" | head -n 70 > "$here/../samples/$1.txt"; }

go build -trimpath -race -o store store.go
for case in index nil logger again unlock signal http json logfmt race; do record go-$case ./store $case; done
javac -d . Store.java
for case in assert null chained disk; do record java-$case java -ea org.example.Store $case; done
gcc -w -o store store.c
for case in assert free; do record c-$case ./store $case; done
for case in address thread undefined; do gcc -w -g -fsanitize=$case -o store store.c && record c-$case ./store $case; done
g++ -o store store.cpp && record c-throw ./store
rustc -g store.rs
for case in assert index disk; do RUST_BACKTRACE=0 record rust-$case ./store $case; done
RUST_BACKTRACE=1 record rust-backtrace ./store index
for case in assert type disk chained json; do record node-$case node store.js $case; done
for case in json rich; do record python-$case python3 store.py $case; done  # needs structlog and Rich
for case in logged uncaught; do record ruby-$case ruby store.rb $case; done
erlc store.erl
for case in boot process server disk timeout; do record erlang-$case erl -noshell -s store main $case -s init stop; done
for case in assert segfault; do
    (sleep 1; redis-cli -s socket debug $case) &
    record redis-$case redis-server --port 0 --unixsocket socket --enable-debug-command yes --crash-memcheck-enabled no
done
