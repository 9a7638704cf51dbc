//! Mantine in this interface's colours. All values come from `app/tokens.css`.

import { type CSSVariablesResolver, createTheme, type MantineColorsTuple } from "@mantine/core";

const ink: MantineColorsTuple = [
  "#edf1f2",
  "#e3e8e6",
  "#b0bcc1",
  "#8b989e",
  "#617178",
  "#435054",
  "#263035",
  "#1c2428",
  "#141a1d",
  "#12191b",
];

export const theme = createTheme({
  fontFamily: "var(--sans)",
  fontFamilyMonospace: "var(--mono)",
  headings: { fontFamily: "var(--sans)", fontWeight: "600" },
  colors: { ink },
  primaryColor: "ink",
  primaryShade: { light: 9, dark: 0 },
  autoContrast: true,
  defaultRadius: 6,
  respectReducedMotion: true,
  components: {
    // For screen readers: the button has a name, the heading of a dialog is not that of the page, and menus have nothing but their items.
    // A click beside a dialog would discard its input.
    Modal: { defaultProps: { closeButtonProps: { "aria-label": "Close" }, closeOnClickOutside: false } },
    ModalHeader: { defaultProps: { role: "presentation" } },
    Menu: { defaultProps: { withInitialFocusPlaceholder: false } },
  },
});

const colours = {
  "--mantine-color-body": "var(--sheet)",
  "--mantine-color-text": "var(--ink)",
  "--mantine-color-dimmed": "var(--ink3)",
  "--mantine-color-placeholder": "var(--ink3)",
  "--mantine-color-default-border": "var(--line2)",
  "--mantine-color-error": "var(--bad)",
};
export const variables: CSSVariablesResolver = () => ({ variables: {}, light: colours, dark: colours });
