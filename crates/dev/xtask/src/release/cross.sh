# Builds the client and the provider for other platforms, as target/cross/PROFILE-tools/PLATFORM/PROGRAM. It runs in the checkout.
# The arguments are a Cargo profile and the platforms. zig compiles C and links, and rustup provides the standard library.
profile=$1 cross=$PWD/target/cross
shift
[ -x "$cross/zig/bin/cargo-zigbuild" ] ||
    { python3 -m venv --clear "$cross/zig"; "$cross/zig/bin/pip" install --quiet cargo-zigbuild==0.25.1 ziglang==0.17.1; }
# The flags of the workspace are for nodes.
export PATH="$cross/zig/bin:$PATH" RUSTFLAGS= CARGO_TARGET_DIR="$cross"
unset RUSTC_WORKSPACE_WRAPPER
for platform; do
    glibc= ending=
    case $platform in
    linux_arm64) target=aarch64-unknown-linux-gnu glibc=.2.28 ;;
    darwin_arm64) target=aarch64-apple-darwin ;;
    windows_amd64) target=x86_64-pc-windows-gnu ending=.exe ;;
    esac
    [ -d "$(rustc --print sysroot)/lib/rustlib/$target" ] || rustup target add $target
    for program in acpctl terraform-provider-acp; do
        [ $program = acpctl ] && manifest=Cargo.toml || manifest=tools/terraform/Cargo.toml
        cargo-zigbuild zigbuild --locked --manifest-path $manifest --package $program --profile "$profile" --target $target$glibc
        install -D -t "$cross/$profile-tools/$platform" "$cross/$target/$(echo "$profile" | sed 's/^dev$/debug/')/$program$ending"
    done
done
