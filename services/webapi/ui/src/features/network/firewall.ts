//! The rules of a firewall in words.

import { named } from "../../api/resource";
import type { FirewallRule, FirewallSpec } from "../../api/schema";

/** `tcp 443 from 10.0.0.0/8`. */
export function ruleWords({ direction, protocol, port, peer }: FirewallRule): string {
  const what = [protocol, port && (protocol ? port : `port ${port}`)].filter(Boolean).join(" ") || "all traffic";
  return peer ? `${what} ${direction === "out" ? "to" : "from"} ${peer}` : what;
}

/** What happens to a packet, by its direction and the action of the rule. */
export const FATES = {
  in: { accept: "allows", drop: "blocks" },
  out: { accept: "allows outgoing", drop: "blocks outgoing" },
} as const;
export const fateOf = ({ direction = "in", action = "accept" }: FirewallRule): string => FATES[direction][action];

/** `allows tcp 443, icmp; blocks outgoing tcp 25`. */
export function summary(rules: FirewallSpec["rules"]): string {
  const all = named(rules);
  const said = (fate: string) =>
    `${fate} ${all
      .filter((rule) => fateOf(rule) === fate)
      .map(ruleWords)
      .join(", ")}`;
  return [...new Set(all.map(fateOf))].map(said).join("; ") || "blocks all incoming traffic";
}

/** Rules that most firewalls have. */
export const COMMON: Record<string, FirewallRule> = {
  ssh: { protocol: "tcp", port: "22" },
  http: { protocol: "tcp", port: "80" },
  https: { protocol: "tcp", port: "443" },
  ping: { protocol: "icmp" },
};
