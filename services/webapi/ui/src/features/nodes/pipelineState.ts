//! The state of a pipeline on one node.

import type { NodeStatus, Resource } from "../../api/resource";
import type { Glyph as Shape } from "../../lib/states";
import { BEHIND, rateOf, samplesOf } from "./throughput";

export type NodePipeline = { pipeline: Resource<"pipeline">; place: NodeStatus<"pipeline"> };
export const waitingOf = ({ place }: NodePipeline): number => place.stats.waiting ?? 0;
export const isBehind = (here: NodePipeline): boolean => waitingOf(here) > BEHIND;
export const shapeOf = (here: NodePipeline): Shape =>
  here.place.state === "failed"
    ? "down"
    : here.place.state === "off"
      ? "stopped"
      : isBehind(here) || here.place.reason
        ? "warn"
        : "runs";
export const keyOf = ({ pipeline, place }: NodePipeline): string => `${pipeline.uid} ${place.node}`;
export const rateNow = (here: NodePipeline): number | undefined => rateOf(samplesOf(keyOf(here)));
export const isReceiver = ({ pipeline }: NodePipeline): boolean => !!pipeline.spec.inputs?.length;

/** What a pipeline is, in a few words. */
export function about({ spec }: Resource<"pipeline">): string {
  const words = [
    spec.run && (spec.every_s ? `program, every ${spec.every_s} s` : "program"),
    spec.to && (spec.run ? "server" : "forwards messages"),
    spec.changed_only && "only changes",
    !!spec.inputs?.length && spec.output_type && `sends ${spec.output_type}`,
  ];
  return words.filter(Boolean).join(", ");
}
