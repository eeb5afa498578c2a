# shellcheck shell=bash
# Installs the third-party programs that the tests and checks use.

# Outside the checkout, so that a clean clone downloads and builds only what changed.
CACHE="$(realpath -m "${EVENKEEL_CI_TARGET:-${HOME:-/tmp}/.cache/evenkeel-ci-target}")"
TOOLS="$CACHE/tools"
mkdir -p "$TOOLS"

# Runs a command as root if that needs no password.
as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo -n "$@"; fi
}

install_debian_packages() {
    local packages=()
    command -v redis-cli >/dev/null && command -v redis-benchmark >/dev/null || packages+=(redis-tools)
    command -v redis-server >/dev/null || packages+=(redis-server)
    command -v ip >/dev/null || packages+=(iproute2)
    command -v php >/dev/null || packages+=(php-cli)
    [ -f /usr/share/php/Predis/Autoloader.php ] || packages+=(php-predis)
    local pair
    for pair in curl:curl rsync:rsync openssl:openssl chromium:chromium promtool:prometheus thrift:thrift-compiler etcd:etcd-server; do
        command -v "${pair%:*}" >/dev/null || packages+=("${pair#*:}")
    done
    [ -x /usr/sbin/haproxy ] || packages+=(haproxy)
    [ -x /usr/sbin/rsyslogd ] || packages+=(rsyslog)
    python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
    if [ "${#packages[@]}" -gt 0 ]; then
        echo "installing ${packages[*]}"
        as_root apt-get -qq update >/dev/null 2>&1 || true
        as_root env DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends \
            "${packages[@]}" >/dev/null 2>&1 || echo "cannot install ${packages[*]}"
    fi
}

# Runs an installer with a directory and a list of packages, unless the directory has these already.
install_once() {
    local installer=$1 directory=$2 list=$3
    if cmp -s "$list" "$directory/installed"; then return; fi
    rm -rf "$directory"
    if "$installer" "$directory" "$list"; then
        cp "$list" "$directory/installed"
    else
        echo "cannot install $list"
        rm -rf "$directory"
    fi
}

with_pip() {
    python3 -m venv "$1" && "$1/bin/pip" install --quiet --no-compile --disable-pip-version-check --requirement "$2"
}

with_npm() {
    mkdir "$1" && cp "$2" "$1" && npm install --prefix "$1" --silent --no-audit --no-fund
}

with_conda() {
    # Valkey's link named `redis-server` would hide Redis from the tests.
    micromamba create --quiet --yes --prefix "$1" --channel conda-forge --file "$2" && rm -f "$1/bin/redis-server"
}

# Debian's Node.js is too old, so a machine without a recent one gets that of conda-forge.
install_node_js() {
    if node --eval 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' 2>/dev/null; then return; fi
    echo nodejs=26 >"$TOOLS/node-js.txt"
    install_once with_conda "$TOOLS/node-js" "$TOOLS/node-js.txt"
    PATH="$TOOLS/node-js/bin:$PATH"
}

install_tools() {
    install_debian_packages
    install_node_js
    install_once with_pip "$TOOLS/clients" tests/clients/requirements.txt
    install_once with_pip "$TOOLS/deploy" tests/deploy/requirements.txt
    install_once with_npm "$TOOLS/node" tests/clients/package.json
    install_once with_conda "$TOOLS/conda" .ci/conda-packages.txt
}

# Tells the tests where the installed programs are.
use_tools() {
    export PATH="$TOOLS/conda/bin:$TOOLS/node-js/bin:$PATH:$TOOLS/deploy/bin:/usr/sbin"
    if [ -d "$TOOLS/clients" ]; then export EVENKEEL_TEST_VENV="$TOOLS/clients"; fi
    if [ -d "$TOOLS/node" ]; then export EVENKEEL_TEST_NODE_MODULES="$TOOLS/node/node_modules"; fi
    if [ -d "$TOOLS/conda/plugins" ]; then export TERRAFORM_PLUGIN_DIR="$TOOLS/conda/plugins"; fi
}

# Cargo compares modification times, and the builds contain paths; a new checkout changes both. The copy has one
# path, and only its changed files are new, so only the crates that a change affects are built again.
enter_copy_of_checkout() {
    local copy="$CACHE/source"
    command -v rsync >/dev/null || install_debian_packages
    rsync --recursive --links --perms --checksum --delete --exclude=/.git --filter=':- .gitignore' ./ "$copy"
    ln -sfn "$PWD/.git" "$copy/.git"
    cd "$copy" || return
}
