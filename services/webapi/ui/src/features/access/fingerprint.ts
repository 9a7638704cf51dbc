//! Comparing fingerprints that people copy: spaces, colons and capitals do not count, all 64 digits do.

const DIGITS = 64;

export function sameDigits(known: string, typed: string): boolean {
  const plain = (text: string) => text.toLowerCase().replace(/[\s:]/g, "");
  return plain(typed).length === DIGITS && plain(typed) === plain(known);
}
