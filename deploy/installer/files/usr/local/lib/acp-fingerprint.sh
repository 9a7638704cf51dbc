# Adds the fingerprint of the web interface to the text before the login prompt.
fingerprint=$(acpctl -o json web | sed -n 's/.*"fingerprint": *"\([^"]*\).*/\1/p' | grep .)
mkdir -p /run/issue.d
printf 'At this boot, the web interface had the fingerprint %s\n\n' "$fingerprint" >/run/issue.d/acp-fingerprint.issue
agetty --reload
