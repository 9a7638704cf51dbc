"""Writes `src/features/systems/layouts.ts` from xkeyboard-config: the characters of each key, which pasting text and typing into a guest's screen need.

Needs Debian's libxkbcommon0 and xkb-data: `python3 layouts.py`.
"""

import ctypes
import json
import pathlib

# Layout, variant, name; in the order of the menu.
LAYOUTS = [("us", "", "English (US)"), ("gb", "", "English (UK)"), ("de", "", "German"), ("ch", "", "German (Switzerland)"), ("ch", "fr", "French (Switzerland)"), ("fr", "", "French"), ("be", "", "Belgian"), ("es", "", "Spanish")]
LAYOUTS += [("it", "", "Italian"), ("pt", "", "Portuguese"), ("br", "", "Portuguese (Brazil)"), ("dk", "", "Danish"), ("no", "", "Norwegian"), ("se", "", "Swedish"), ("pl", "", "Polish")]
# The keys that have characters, by the names that browsers give them, with their codes in Linux.
KEYS = {"Backquote": 41, **{f"Digit{key}": code for key, code in zip("1234567890", range(2, 12))}, "Minus": 12, "Equal": 13}
for row, first in (("QWERTYUIOP", 16), ("ASDFGHJKL", 30), ("ZXCVBNM", 44)):
    KEYS |= {f"Key{key}": first + at for at, key in enumerate(row)}
KEYS |= {"BracketLeft": 26, "BracketRight": 27, "Backslash": 43, "Semicolon": 39, "Quote": 40, "IntlBackslash": 86, "Comma": 51, "Period": 52, "Slash": 53, "IntlRo": 89}
# Plain, with Shift, with AltGr, with both.
LEVELS = 4
# Keys that put an accent on the next character, as combining characters.
DEAD = {0xFE50: 0x300, 0xFE51: 0x301, 0xFE52: 0x302, 0xFE53: 0x303, 0xFE57: 0x308, 0xFE58: 0x30A, 0xFE5A: 0x30C, 0xFE5B: 0x327}
NONE = " "


class Names(ctypes.Structure):
    """`struct xkb_rule_names`."""

    _fields_ = [(field, ctypes.c_char_p) for field in ("rules", "model", "layout", "variant", "options")]


xkb = ctypes.CDLL("libxkbcommon.so.0")
for function in ("xkb_context_new", "xkb_keymap_new_from_names"):
    getattr(xkb, function).restype = ctypes.c_void_p
context = ctypes.c_void_p(xkb.xkb_context_new(0))


def characters(keymap, code):
    """What a key types at each level."""
    found = ""
    for level in range(LEVELS):
        symbols = ctypes.POINTER(ctypes.c_uint32)()
        # X11 counts keys from 8 on.
        count = xkb.xkb_keymap_key_get_syms_by_level(keymap, code + 8, 0, level, ctypes.byref(symbols))
        symbol = symbols[0] if count == 1 else 0
        letter = DEAD.get(symbol) or xkb.xkb_keysym_to_utf32(symbol)
        found += chr(letter) if letter > 0x20 and letter != 0x7F else NONE
    return found.rstrip(NONE)


tables = {}
for layout, variant, name in LAYOUTS:
    names = Names(b"evdev", b"pc105", layout.encode(), variant.encode(), b"")
    keymap = ctypes.c_void_p(xkb.xkb_keymap_new_from_names(context, ctypes.byref(names), 0))
    assert keymap.value, name
    tables["-".join(filter(None, (layout, variant)))] = [name, "\t".join(characters(keymap, code) for code in KEYS.values())]

text = "//! Characters of keyboard layouts, made by `layouts.py` from xkeyboard-config.\n\n"
text += f"/** Names of keys, as browsers give them. */\nexport const KEYS = {json.dumps(' '.join(KEYS))}.split(\" \");\n"
text += "/** Name of each layout, and for each key its characters: plain, with Shift, with AltGr, with both. Accents for the next character are combining characters. */\n"
text += "export const TABLES: Record<string, [name: string, keys: string]> = {\n"
text += "".join(f"  {json.dumps(layout)}: [{json.dumps(name)}, {json.dumps(keys)}],\n" for layout, (name, keys) in tables.items()) + "};\n"
pathlib.Path(__file__).parent.joinpath("src/features/systems/layouts.ts").write_text(text)
