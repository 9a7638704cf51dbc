//! Converts the fields of an application into a compose project, and back.

import { parse, stringify } from "yaml";
import type { StackSource } from "../../api/schema";

/** The project has no directory on any machine. Its bind mounts become volumes. */
export const DIRECTORY = "/application";
const FILE = `${DIRECTORY}/compose.yaml`;

export type Application = Partial<{
  name: string;
  project: string;
  image: string;
  ports: string[];
  volumes: string[];
  environment: Record<string, string>;
  text: string;
  variables: Record<string, string>;
  /** The paths that the server has asked for, and the texts of those that are files. */
  asked: string[];
  files: Record<string, string>;
  more: Partial<{ node: string; profiles: string[]; accept: boolean; grant: boolean }>;
}>;

/** A valid name for a stack or a service: `registry:5000/team/nginx:1.27` gives `nginx`. */
export const nameFrom = (text = ""): string =>
  (text.trim().split("@")[0]!.split("/").at(-1)?.split(":")[0] ?? "")
    .toLowerCase()
    .replace(/[^a-z\d]+/g, "-")
    .replace(/^-|-$/g, "") || "app";

/** The name that a compose file gives itself. */
export const nameIn = (text = ""): string => nameFrom(/^name:\s*["']?([\w-]+)/m.exec(text)?.[1]);

/** The entries of `volumes` for the field "Data". It takes a directory, or Docker's form `SOURCE:DIRECTORY[:ro]`. */
function mountsOf(entries: string[]): { name: string; mount: string }[] {
  const sources = new Map<string, string>();
  return entries.map((entry) => {
    const [source = "", ...rest] = entry.split(":").map((part) => part.trim());
    const hasSource = rest.length > 0 && !/^(ro|rw|z|Z|nocopy)(,|$)/.test(rest[0]!);
    const target = (hasSource ? rest : [source, ...rest]).join(":");
    const stem = nameFrom(source.replaceAll("/", "-"));
    // Two directories must not share a volume because their names are alike.
    let name = stem;
    for (let number = 2; (sources.get(name) ?? source) !== source; number++) name = `${stem}-${number}`;
    sources.set(name, source);
    return { name, mount: `${name}:${target}` };
  });
}

/** The compose file of one container. */
export function composeOf({ image = "", ports, volumes = [], environment }: Application): string {
  const mounts = mountsOf(volumes);
  const service = {
    image: image.trim(),
    restart: "unless-stopped",
    ports: ports?.map((port) => (port.includes(":") ? port : `${port.split("/")[0]}:${port}`)),
    volumes: mounts.length ? mounts.map(({ mount }) => mount) : undefined,
    environment,
  };
  const top = mounts.length ? Object.fromEntries(mounts.map(({ name }) => [name, {}])) : undefined;
  // Docker Compose would replace a word with a dollar sign, for example in a password.
  return stringify({ services: { [nameFrom(image)]: service }, volumes: top }, { version: "1.1" }).replaceAll(
    "$",
    "$$$$",
  );
}

/** The variables that a compose file uses, each with whether it has a default. */
export function variablesIn(text = ""): Map<string, boolean> {
  const found = new Map<string, boolean>();
  const lines = text.split("\n").filter((line) => !line.trimStart().startsWith("#"));
  for (const [, braced, sign, bare] of lines
    .join("\n")
    .matchAll(/\$(?:\$|\{([A-Za-z_]\w*)(:?[-+])?|([A-Za-z_]\w*))/g)) {
    const name = braced ?? bare;
    if (name) found.set(name, !!sign && found.get(name) !== false);
  }
  for (const name of passedOn(text)) if (!found.has(name)) found.set(name, true);
  return found;
}

/** The keys of `environment` without a value. Each gets that of the variable with its name, if there is one. */
function passedOn(text: string): string[] {
  let services: { environment?: object }[] = [];
  try {
    services = Object.values(parse(text).services);
  } catch {
    // The server reports a broken file.
  }
  return services.flatMap((service) =>
    Object.entries(service?.environment ?? {}).flatMap(([key, value]) =>
      Array.isArray(service.environment) ? (/^\w+$/.test(value) ? [String(value)] : []) : value === null ? [key] : [],
    ),
  );
}

/** The paths that were asked for and that a file still names. */
export function pathsOf({ asked = [], text, files = {}, variables = {} }: Application): string[] {
  const all = [text, ...Object.values(files), ...Object.values(variables)].join("\n");
  return asked.filter((path) => path === DIRECTORY || all.includes(path.split("/").at(-1)!));
}

/** The compose file, and those that it includes. */
export const composeTexts = ({ text, files = {} }: Application): string =>
  [text, ...Object.entries(files).flatMap(([path, one]) => (/\.ya?ml$/.test(path) ? one : []))].join("\n");

/** An existing stack remembers which paths are volumes. Without `copy`, its paths of the host stay what they are. */
export function sourceOf(value: Application, isNew = true): StackSource {
  const { text = "", variables = {}, files = {}, more } = value;
  // A path without a text does not exist, so a bind mount of it is a new volume.
  const others = pathsOf(value).map((path) => [path, files[path] ? { text: files[path], mode: 0o644 } : {}]);
  const used = variablesIn(composeTexts(value));
  return {
    directory: DIRECTORY,
    compose_files: [FILE],
    files: { ...Object.fromEntries(others), [FILE]: { text } },
    variables: Object.fromEntries(Object.entries(variables).filter(([name]) => used.has(name))),
    profiles: more?.profiles,
    accept: more?.accept,
    grant: more?.grant,
    copy: isNew,
    keep: true,
  };
}

/** The fields for the source that a stack has stored; nothing if it has none, or if it is concealed or damaged. */
export function applicationOf(stored: string | null | undefined): Application | undefined {
  try {
    const { files: { [FILE]: main, ...others } = {}, variables, profiles }: StackSource = JSON.parse(stored ?? "");
    // A project of `acpctl stack up` is edited in its directory.
    if (!main) return undefined;
    const files = Object.entries(others).flatMap(([path, { text }]) => (text ? [[path, String(text)]] : []));
    // Any member of the project can have written this, so it must never bring `grant` or `accept` with it.
    return {
      text: String(main?.text ?? ""),
      variables,
      asked: Object.keys(others),
      files: Object.fromEntries(files),
      more: { profiles },
    };
  } catch {
    return undefined;
  }
}
