//! Tests the layout of interface definitions.

use acp_wire_api::lay_out;

#[test]
fn each_commented_field_is_on_its_own_line() {
    let given = "# Moves it.\nmethod Move(#  The system, (or)\n#  its name.\nname: string, #  How.\nhow: (\n\t#  Live.\n\tlive,\n\
                 \t#  Off.\n\toff\n)) -> (ok: bool, node: string)\n\nmethod Get() -> ()\n";
    let expected = "# Moves it.\nmethod Move(\n\t# The system, (or)\n\t# its name.\n\tname: string,\n\t# How.\n\thow: (\n\t\t# Live.\n\
                    \t\tlive,\n\t\t# Off.\n\t\toff\n\t)\n) -> (ok: bool, node: string)\n\nmethod Get() -> ()\n";
    assert_eq!(lay_out(given), expected);
}
