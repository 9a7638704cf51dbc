#!/bin/bash
# Compares the time until Chromium lists 20 running virtual machines with cockpit-machines.
# packages: jq chromium
# fixtures: libvirt
# programs: playwright
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/../benchmarks/peers/libvirt.sh"

start_node
run acpctl system create guest --count 20 --cpus 1 --memory 32MiB --nic none --disk root,size=16MiB --start
define_guests 20
cat >bus.conf <<END
<busconfig><type>system</type><listen>unix:path=/run/dbus/system_bus_socket</listen><auth>EXTERNAL</auth>
<policy context="default"><allow user="*"/><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>
END
# Both servers and the browser are in the network of the node.
network=/proc/$(jq .guard.pid lab/n1/node.json)/ns/net
nsenter --net="$network" "${with_libvirt[@]}" 'mkdir /run/dbus; dbus-daemon --config-file bus.conf --fork
    libvirtd --daemon; libvirt-dbus --system & /usr/lib/cockpit/cockpit-ws --no-tls --local-session /usr/bin/cockpit-bridge' >cockpit.log 2>&1 &
cockpit=$!
disown
stop_nodes() { kill -KILL $cockpit; lab down --purge; }
eventually on n1 curl --fail --silent --output /dev/null http://localhost:9090/cockpit/@localhost/machines/index.html

PYTHONPATH=$journeys/../e2e/web PYTHONDONTWRITEBYTECODE=1 "$target/venv/bin/python3" - "$network" "$(acpctl -o json web | jq --raw-output .url)" <<'END'
import sys
import time
from urllib.parse import urljoin

from tab import browsers

LISTED = """() => [...document.querySelectorAll("tr, [role=row]")].filter((row) => /guest-\\d.*running/is.test(row.innerText)).length === 20"""
PAGES = {"ours": urljoin(sys.argv[2], "/systems"), "peer": "http://localhost:9090/cockpit/@localhost/machines/index.html"}
with browsers(sys.argv[1]) as [browser]:
    page = browser.new_context(ignore_https_errors=True, viewport={"width": 1440, "height": 1400}).new_page()
    # Without KVM, Cockpit would first show a warning.
    page.add_init_script("localStorage.setItem('virtualization-disabled-ignored', true)")
    page.goto(sys.argv[2])
    page.get_by_text("Live", exact=True).first.wait_for(state="attached")
    for is_counted in [False] * 2 + [True] * 7:
        for side, address in PAGES.items():
            page.goto("about:blank")
            begun = time.monotonic()
            page.goto(address, wait_until="commit")
            page.wait_for_function(LISTED, timeout=120_000)
            if is_counted:
                with open(side, "a", encoding="ascii") as file:
                    print(round((time.monotonic() - begun) * 1000), file=file)
END
figure 'list of 20 virtual machines, beside cockpit-machines' ms '<=' 1
end_report
