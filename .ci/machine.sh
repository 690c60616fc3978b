# Prepares the machine for .ci/run, and runs commands as the ordinary user, in namespaces, or in the minimal Debian.
# shellcheck shell=bash disable=SC2154 # .ci/run sets $work and the lists of packages

account=tester
as_user=() # the prefix that runs a command as the ordinary user
box=()     # the prefix that runs a command in namespaces of its own
minimal=() # the prefix that runs a command in the minimal Debian

is_root() { [ "$(id -u)" = 0 ]; }

install_packages() {
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

# Debian 12 has only Compose 1, and no Traefik.
install_compose() {
    if command -v micromamba >/dev/null; then # a proxy that finds containers by their labels
        micromamba create -q -y -p "$work/traefik" -c conda-forge traefik >/dev/null
        install "$work/traefik/bin/traefik" "$work/bin"
    fi
    docker compose version &>/dev/null && return
    micromamba create -q -y -p "$work/compose" -c conda-forge docker-compose >/dev/null ||
        { echo "The tests need Compose 2: install Docker's plugin, or micromamba." >&2 && return 1; }
    install "$work/compose/bin/docker-compose" "$work/bin"
}

# Debian has no kubelet. Only root's tests use these programs.
install_kubernetes() {
    lower_priority
    if is_root && command -v micromamba >/dev/null; then
        micromamba create -q -y -p "$work/kubernetes" -c conda-forge \
            kubernetes-{server,node,client}=1.34 kubernetes-helm coredns >/dev/null
    else
        echo "Kubernetes is not installed: its tests need root, and micromamba for conda-forge's packages."
    fi
}

create_minimal_root() {
    mmdebstrap --quiet --mode=root --variant=minbase --include="${readme_packages[*]}" bookworm "$work/minimal"
}

# The minimal Debian gets the user, the two checkouts, and this machine's way to reach PyPI.
prepare_minimal_root() {
    await create_minimal_root
    chroot "$work/minimal" useradd --create-home --uid "$(id -u "$account")" "$account"
    chroot "$work/minimal" chown "$(id -u "$account"):$(id -g "$account")" "/home/$account"
    local path visible=("$work"/{checkout,plain} "$work/lists")
    for path in /etc/{hosts,resolv.conf,pip.conf,ssl/certs/ca-certificates.crt} "${PIP_CERT-}" "${SSL_CERT_FILE-}" \
        "${PIP_CONFIG_FILE-}" "${SPLITBRAIN_HISTORIES-}"; do
        if [ -e "$path" ]; then visible+=("$path"); fi
    done
    minimal=("$PWD/.ci/in-root" "$work/minimal" "${visible[@]}" --)
}

# The copy includes uncommitted changes.
copy_checkout() {
    git clone -q --no-hardlinks --no-checkout . "$1"
    git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$1"
    git -C "$1" reset -q
}

# The checkout may be in a directory that the user cannot enter.
enter_copy() {
    copy_checkout "$work/checkout"
    if [ -v SPLITBRAIN_HISTORIES ]; then
        cp -rL "$SPLITBRAIN_HISTORIES" "$work/histories"
        SPLITBRAIN_HISTORIES="$work/histories"
    fi
    cd "$work/checkout"
}

create_user() {
    id "$account" &>/dev/null || useradd --create-home "$account"
    local home name kept=()
    home="$(getent passwd "$account" | cut -d: -f6)"
    # Root and the user share one cache of compiled kernels, which outlasts the run (harness/support/kernels/cache.py).
    cache="$home/.cache/splitbrain"
    mkdir -p "$cache"
    if [ -d ~/.cache/splitbrain/kernels ]; then
        cp -au ~/.cache/splitbrain/kernels "$cache"
    fi
    chown -R "$account:" "$home"
    find "$work" -path "$work/minimal" -prune -o -exec chown -h "$account:" {} +
    chmod 755 "$work"
    for name in $(compgen -e); do
        case "$name" in
            SPLITBRAIN_* | PIP_* | UV_* | SSL_* | *_CA_BUNDLE | *_PROXY | *_proxy | CI | LANG | TERM) kept+=("$name=${!name}") ;;
        esac
    done
    as_user=(
        setpriv --reuid="$account" --regid="$(id -g "$account")" --init-groups --pdeathsig=keep
        env -i --default-signal=INT,QUIT
        HOME="$home" USER="$account" LOGNAME="$account" PATH="$work/bin:/usr/bin:/bin:/usr/local/bin:/usr/sbin" "${kept[@]}"
    )
}

# The tests cut networks and kill processes. With processes, a network and mounts of their own, a stray signal or
# packet stays there. Disk, clock and control groups are still the machine's.
create_box() {
    if unshare --net --pid --fork --mount-proc true 2>/dev/null; then
        box=(
            unshare --net --pid --fork --kill-child --mount-proc --ipc --uts
            bash -c 'ip link set lo up; exec "$@"' box
        )
    fi
}

online() { "${as_user[@]}" "$@"; }
boxed() { "${box[@]}" "${as_user[@]}" "$@"; }

# Tests send Ctrl-C, which the shell makes its background jobs ignore.
boxed_as_root() {
    "${box[@]}" env --default-signal=INT,QUIT -u SPLITBRAIN_ROOT_TESTS NUMBA_CACHE_DIR="$cache" PATH="$work/kubernetes/bin:$PATH" \
        GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0="$PWD" "$@"
}

# Runs part of the first code block below a heading of the README: `install` is its first line, `run` the others.
follow_readme() {
    local commands
    commands="$(awk -v heading="## $1" \
        '$0 == heading {found = 1} found && /^```/ {if (inside) exit; inside = 1; next} inside' README.md)"
    [ -n "$commands" ] || { echo "README.md has no commands under '$1'" >&2 && return 1; }
    case "$2" in
        install) "${minimal[@]}" "${as_user[@]}" bash -euxc "$(sed 1q <<<"$commands")" ;;
        run)
            "${box[@]}" "${minimal[@]}" "${as_user[@]}" env -u SPLITBRAIN_ROOT_TESTS -u SPLITBRAIN_NIGHTLY \
                bash -euxc "$(sed 1d <<<"$commands")"
            ;;
    esac
}

# uv installs several times as fast as pip. Its links to its cache would make environments share their files.
uv_install() {
    online "$work/uv/bin/uv" pip install -q --link-mode=copy --python "$@"
}

# Creates an environment that is used once, so most of its modules need no bytecode.
install_into() {
    online python3 -m venv --without-pip "$1"
    uv_install "$1" -c requirements.lock "${@:2}"
}
