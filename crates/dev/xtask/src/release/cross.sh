# Builds the client and the provider as target/cross/tools/PLATFORM/PROGRAM. It runs in the checkout.
# The arguments are the platforms. zig compiles C and links, and rustup provides the standard library.
cross=$PWD/target/cross
[ -x "$cross/zig/bin/cargo-zigbuild" ] ||
    { python3 -m venv --clear "$cross/zig"; "$cross/zig/bin/pip" install --quiet cargo-zigbuild==0.25.1 ziglang==0.17.1; }
# The flags of the workspace are for nodes.
export PATH="$cross/zig/bin:$PATH" RUSTFLAGS= CARGO_TARGET_DIR="$cross"
unset RUSTC_WORKSPACE_WRAPPER
# build PROGRAM MANIFEST TARGET [.GLIBC] [ENDING]
build() {
    [ -d "$(rustc --print sysroot)/lib/rustlib/$3" ] || rustup target add $3
    cargo-zigbuild zigbuild --locked --manifest-path $2 --package $1 --profile dist --target $3$4
    install -D -t "$cross/tools/$platform" "$cross/$3/dist/$1$5"
}
for platform; do
    glibc= ending=
    case $platform in
    linux_amd64) target=x86_64-unknown-linux-gnu glibc=.2.28 ;;
    linux_arm64) target=aarch64-unknown-linux-gnu glibc=.2.28 ;;
    darwin_arm64) target=aarch64-apple-darwin ;;
    windows_amd64) target=x86_64-pc-windows-gnu ending=.exe ;;
    esac
    build acpctl Cargo.toml $target "$glibc" $ending
    # The provider is static on Linux, because the container images of Terraform and OpenTofu have no glibc.
    build terraform-provider-acp tools/terraform/Cargo.toml $(echo $target | sed s/linux-gnu/linux-musl/) '' $ending
done
