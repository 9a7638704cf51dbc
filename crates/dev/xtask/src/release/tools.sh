# Fills the current directory with the tools. The environment has `version`, `platforms` and `checkout`.
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
mirror=terraform/acp.internal/acp/acp
mkdir -p ansible $mirror
archives= links=
for directory in "$platforms"/linux* "$platforms"/[!l]*; do
    [ -d "$directory" ] || continue
    platform=${directory##*/} ending= remark=
    case $platform in
    linux_amd64) name='Linux on amd64' ;;
    linux_arm64) name='Linux on arm64' ;;
    windows_amd64) name=Windows ending=.exe remark=' (tested only with Wine)' ;;
    darwin_arm64) name='macOS on Apple silicon' remark=' (never run: it was only compiled)' ;;
    esac
    install -D -t acpctl/$platform "$directory/acpctl$ending"
    links="$links<li><a href=\"acpctl/$platform/acpctl$ending\" download>$name</a>$remark</li>"
    provider=$work/terraform-provider-acp_v$version$ending
    archive=terraform-provider-acp_${version}_$platform.zip
    install "$directory/terraform-provider-acp$ending" "$provider"
    touch --date "@$SOURCE_DATE_EPOCH" "$provider"
    zip --quiet --junk-paths -X "$mirror/$archive" "$provider"
    # Terraform's hash of a package is that of the list of its files.
    hash=$(cd "$work" && sha256sum "${provider##*/}" | openssl dgst -sha256 -binary | base64)
    archives="$archives${archives:+, }\"$platform\": {\"url\": \"$archive\", \"hashes\": [\"h1:$hash\"]}"
done
echo "{\"versions\": {\"$version\": {}}}" >$mirror/index.json
echo "{\"archives\": {$archives}}" >"$mirror/$version.json"

# Ansible's own archive has the time of its creation, and lists the files in the order of the file system.
mkdir "$work/source" "$work/collection"
tar --create --directory "$checkout/tools/ansible" --exclude __pycache__ . | tar --extract --directory "$work/source"
sed -i "s/^version: .*/version: $version/" "$work/source/galaxy.yml"
/usr/bin/ansible-galaxy collection build --output-path "$work" "$work/source" </dev/null >"$work/log" 2>&1 || { cat "$work/log" >&2; exit 1; }
tar --extract --file "$work"/acp-cluster-*.tar.gz --directory "$work/collection"
(cd "$work/collection" && tar --create --sort=name --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" -- * | gzip --no-name) >ansible/acp-cluster.tar.gz

cat >index.html <<END
<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>Tools for ACP $version</title>
<body style="font-family: sans-serif; line-height: 1.5; max-width: 44em; margin: 2em auto; padding: 0 1em">
<h1>Tools for ACP $version</h1>
<p>Download the client <code>acpctl</code>:</p>
<ul>$links</ul>
<p>Make it executable, put it into your <code>PATH</code>, and run:</p>
<pre>acpctl login NODE
acpctl tools install</pre>
<p>That installs the provider for Terraform and OpenTofu (run so far only on Linux on amd64), and the <a href="ansible/acp-cluster.tar.gz">collection for Ansible</a>.
If your machine trusts the certificate of this server, Terraform can also use <code>terraform/</code> below this address as a network mirror.</p>
<p><a href="licenses.txt">Licences of the libraries</a></p>
</html>
END
