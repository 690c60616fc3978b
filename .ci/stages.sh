# Runs the stages of .ci/run, and functions in the background. A failure of one stops no other.
# shellcheck shell=bash disable=SC2154 # .ci/run sets $work and $budgets

step() { printf '\n=== %s (at %d s)\n' "$1" "$SECONDS"; }

lower_priority() { renice --priority 10 --pid "$BASHPID" >/dev/null || true; }

# Runs a command until its first error, and sets $status. In `command || status=$?`, bash would ignore the errors.
attempt() {
    set +e
    (
        set -e
        "$@"
    )
    status=$?
    set -e
}

# Starts a function in the background. It holds a lock while it runs, so that any later stage can wait for it.
start() {
    local lock
    exec {lock}>"$work/$1.lock"
    flock "$lock"
    (
        attempt run_without_lock "$@" &>"$work/$1.log"
        echo "$status" >"$work/$1.status"
    ) &
    exec {lock}>&-
}

# A daemon that the function leaves behind must not keep the lock.
run_without_lock() {
    exec {lock}>&-
    "$@"
}

# Shows the output of a function when it has ended, and fails if it did. Does nothing unless it was started.
await() {
    [ -e "$work/$1.lock" ] || return 0
    flock "$work/$1.lock" true
    cat "$work/$1.log"
    : >"$work/$1.log"
    return "$(cat "$work/$1.status")"
}

await_all() {
    local lock
    for lock in "$work"/*.lock; do
        await "$(basename "$lock" .lock)" || true
    done
}

summary=()
failed_stages=()

# Adds a row to the summary. The arguments are a stage's name, its exit status and its seconds.
record_stage() {
    local result=passed note=""
    if [ "$2" != 0 ]; then
        result=FAILED
        failed_stages+=("$1")
    fi
    if [ "$3" -gt "${budgets[$1]-$3}" ]; then note="  over its budget of ${budgets[$1]} s"; fi
    summary+=("$(printf '%-11s %s %5d s%s' "$1" "$result" "$3" "$note")")
}

# Runs a command whose failure fails the stage, but does not end it.
keep_going() {
    attempt "$@"
    if [ "$status" != 0 ]; then touch "$work/has-failed"; fi
}

run_stage() {
    local began=$SECONDS
    step "Stage $1"
    rm -f "$work/has-failed"
    attempt "stage_$1"
    if [ -e "$work/has-failed" ]; then status=1; fi
    record_stage "$1" "$status" $((SECONDS - began))
}

# Fails if a stage has.
print_summary() {
    step Summary
    printf '%s\n' "${summary[@]}"
    if [ ${#failed_stages[@]} != 0 ]; then
        echo "Failed: ${failed_stages[*]}"
        return 1
    fi
    echo "Passed in $SECONDS s"
}
