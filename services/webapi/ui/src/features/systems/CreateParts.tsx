//! Parts of the dialog that creates a system: cards to choose from, and the lines of the summary.

import type { IconServer2 } from "@tabler/icons-react";

export const GIB = 1024 ** 3;
export const SIZES = [
  { name: "S", cpus: 1, memory: GIB },
  { name: "M", cpus: 2, memory: 4 * GIB },
  { name: "L", cpus: 4, memory: 8 * GIB },
  { name: "XL", cpus: 8, memory: 32 * GIB },
];

/** Images that fill two rows, with the card for an empty disk. */
const IMAGES_SHOWN = 9;

export function Cards<T extends string>({
  label,
  value,
  change,
  cards,
}: {
  label: string;
  value: T;
  change: (value: T) => void;
  cards: { value: T; title: string; lines: string[]; icon?: React.ReactNode }[];
}) {
  return (
    <fieldset
      className={cards.length === 6 ? "cards six" : cards.length > IMAGES_SHOWN + 1 ? "cards scrolls" : "cards"}
    >
      <legend>{label}</legend>
      {cards.map((card) => (
        <label key={card.value} data-chosen={card.value === value || undefined} title={card.title}>
          <input
            type="radio"
            className="hidden"
            name={label}
            checked={card.value === value}
            onChange={() => change(card.value)}
          />
          {card.icon}
          <b className="ell">{card.title}</b>
          {card.lines.map((line) => (
            <span key={line} className="s2 small ell">
              {line}
            </span>
          ))}
        </label>
      ))}
    </fieldset>
  );
}

export function Plan({ icon: Icon, what, why }: { icon: typeof IconServer2; what: React.ReactNode; why: string }) {
  return (
    <li className="row top-aligned plan-line">
      <Icon size={17} stroke={1.75} className="icon s2" />
      <span>
        {what}
        {why && <small className="s2 small">{why}</small>}
      </span>
    </li>
  );
}
