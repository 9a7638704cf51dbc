# Builds the client and the provider for other platforms, as target/cross/PROFILE-tools/PLATFORM/PROGRAM. It runs in the checkout.
# The arguments are a Cargo profile and the platforms. zig compiles C and links, and Cargo compiles the standard library.
profile=$1 cross=$PWD/target/cross rust=$(rustc --version | cut -d ' ' -f 2)
shift
[ -x "$cross/zig/bin/cargo-zigbuild" ] ||
    { python3 -m venv --clear "$cross/zig"; "$cross/zig/bin/pip" install --quiet cargo-zigbuild==0.25.1 ziglang==0.16.0; }
library=lib/rustlib/src/rust/library
sources=$cross/rust-$rust/$library
if [ ! -d "$sources" ] && { [ -d "$(rustc --print sysroot)/$library" ] || timeout 120 rustup component add rust-src 2>/dev/null; }; then
    sources=$(rustc --print sysroot)/$library
fi
[ -d "$sources" ] || micromamba create --quiet --yes --no-deps --prefix "$cross/rust-$rust" --channel conda-forge "rust-src=$rust" ||
    { echo "the sources of Rust's standard library are missing: run rustup component add rust-src, or install micromamba" >&2; exit 1; }
# The flags of the workspace are for nodes.
export PATH="$cross/zig/bin:$PATH" RUSTC_BOOTSTRAP=1 __CARGO_TESTS_ONLY_SRC_ROOT="$sources" RUSTFLAGS= CARGO_TARGET_DIR="$cross"
unset RUSTC_WORKSPACE_WRAPPER
for platform; do
    case $platform in
    linux_arm64) target=aarch64-unknown-linux-gnu.2.28 ending= ;;
    darwin_arm64) target=aarch64-apple-darwin ending= ;;
    windows_amd64) target=x86_64-pc-windows-gnullvm ending=.exe ;;
    esac
    for program in acpctl terraform-provider-acp; do
        [ $program = acpctl ] && manifest=Cargo.toml || manifest=tools/terraform/Cargo.toml
        cargo-zigbuild zigbuild --locked --manifest-path $manifest --package $program --profile "$profile" --target $target \
            -Zbuild-std=std,panic_abort --config 'profile.dev.panic="abort"'
        install -D -t "$cross/$profile-tools/$platform" "$cross/${target%.2.28}/$(echo "$profile" | sed 's/^dev$/debug/')/$program$ending"
    done
done
