"""The last part of `web-dead-node`: an empty node recovers the site."""

import os
import pathlib

from journey import button, create_admin, enter, eventually, go, look_at, sql, window
from tab import browsers, expect


def restore_configuration(page, dialog):
    """A kit that is cut off is refused. The accounts of the site replace those of the node."""
    pathlib.Path("cut.kit").write_bytes(pathlib.Path("site.kit").read_bytes()[:300])
    button(page, "Recover a site").click()
    dialog.get_by_label("Recovery kit").set_input_files("cut.kit")
    expect(dialog).to_contain_text("not a whole recovery kit")
    dialog.get_by_label("Recovery kit").set_input_files("site.kit")
    dialog.get_by_label("The old site is switched off").check()
    look_at(page, "recover-site")
    button(dialog, "Recover").click()
    expect(page.get_by_role("heading", name="Sign in to continue")).to_be_visible()
    enter(page)


def restore_systems(page, dialog):
    """The database has its rows."""
    go(page, "Overview")
    button(page, "Recover systems").click()
    dialog.get_by_role("button", name="Recover").click()
    assert eventually(lambda: sql("198.18.8.11", "select count(*) from rows")) == "1000"


if __name__ == "__main__":
    with browsers(os.environ["CLIENT"]) as [browser], window(browser) as first:
        create_admin(first, "n1", "stranger")
        restore_configuration(first, first.get_by_role("dialog"))
        restore_systems(first, first.get_by_role("dialog"))
