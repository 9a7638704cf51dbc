import { expect, test } from "vitest";
import { downloadCommand, parentOf, readListing } from "./files";

test("a listing has directories first, and keeps spaces in names", () => {
  const lines = [
    "total 12",
    "drwxr-xr-x 3 0 0 4096 Dec 20 02:30 .",
    "-rw-r--r--. 1 root root 17 Jan  2  2025 my notes",
    "lrwxrwxrwx 1 0 0 7 Dec 20 02:30 bin -> usr/bin",
    "crw-rw-rw- 1 0 0 1, 3 Dec 20 02:30 null",
    "drwxr-xr-x 2 0 0 4096 Dec 20 02:30 etc",
  ];
  expect(readListing("/", lines).map((one) => [one.path, one.kind, one.bytes])).toEqual([
    ["/etc", "directory", 4096],
    ["/my notes", "file", 17],
    ["/bin", "link", 7],
    ["/null", "file", undefined],
  ]);
  expect(["/etc/nginx/", "/etc", "/"].map(parentOf)).toEqual(["/etc", "/", "/"]);
});

test("the command downloads a directory as an archive, and quotes names", () => {
  expect(downloadCommand({ system: "web", repository: "nas", at: "2026-12-20" }, "/etc/nginx", true)).toBe(
    "acpctl backup files nas/web /etc/nginx --at 2026-12-20 --to nginx.tar",
  );
  expect(downloadCommand({ system: "web", snapshot: "a" }, "/.a;b", false)).toBe(
    "acpctl backup files web@a '/.a;b' --to 'a;b'",
  );
});
