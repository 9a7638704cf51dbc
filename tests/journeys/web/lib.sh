# Functions for journeys in a browser. It runs in the network of n3, and signs in with an API key.

# browse FLOW: runs tests/journeys/web/FLOW.py. Its screenshots are in the journey's directory of logs.
browse() {
    mkdir -p "$logs"
    (umask 077; acpctl key create browser --scope admin >browser.key)
    show browse "$1"
    PYTHONPATH=$journeys/../e2e/web PYTHONDONTWRITEBYTECODE=1 TEST_KEPT=$logs XTASK=$xtask \
        TEST_NETWORK=/proc/$(on n3 sh -c 'sleep 3600 >/dev/null 2>&1 & echo $!')/ns/net \
        "$target/venv/bin/python3" -u "$journeys/web/$1.py"
}
