import { expect, test, vi } from "vitest";
import { page, userEvent } from "vitest/browser";
import { field, show } from "../testing/render";
import { FakeServer } from "../testing/server";
import { Dialog } from "./Dialog";

test("Esc closes at once, but warns first if something was typed", async () => {
  new FakeServer("admin");
  const close = vi.fn();
  await show(() => (
    <Dialog onClose={close}>
      <input aria-label="Name" />
    </Dialog>
  ));
  await field("Name").click();
  await userEvent.keyboard("{Escape}web{Escape}");
  await expect.element(page.getByRole("alert")).toBeVisible();
  expect(close).toHaveBeenCalledTimes(1);
  await userEvent.keyboard("{Escape}");
  expect(close).toHaveBeenCalledTimes(2);
});
