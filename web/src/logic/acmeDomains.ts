/* The ACME domains in a node's configuration, and the parameters that change them. */

import { printProperties, readProperties } from "./propertyString";

const SLOTS = [0, 1, 2, 3, 4, 5].map((number) => `acmedomain${number}`);
export const STANDALONE = "standalone";

type Config = Readonly<Record<string, unknown>>;

/** `key`: the setting that names it; "acme" holds a list. */
export interface AcmeDomain {
  key: string;
  domain: string;
  plugin: string;
  alias?: string | undefined;
}

export function domainsOf(config: Config): AcmeDomain[] {
  const listed = listedIn(config).map((domain) => ({ key: "acme", domain, plugin: STANDALONE }));
  const single = SLOTS.flatMap((key) => {
    if (config[key] === undefined) return [];
    const values = readProperties(config[key]);
    return [{ key, domain: values["domain"] ?? values[""] ?? "", plugin: values["plugin"] ?? STANDALONE, alias: values["alias"] }];
  });
  return [...listed, ...single];
}

export function accountOf(config: Config): string {
  return readProperties(config["acme"])["account"] ?? "default";
}

export function freeSlot(config: Config): string | undefined {
  return SLOTS.find((key) => config[key] === undefined);
}

export function withAccount(config: Config, account: string): string | undefined {
  return printProperties({ ...readProperties(config["acme"]), account });
}

export function removal(config: Config, { key, domain }: AcmeDomain): { acme: string | undefined } | { delete: string } {
  if (key !== "acme") return { delete: key };
  const domains = listedIn(config).filter((other) => other !== domain).join(";");
  return { acme: printProperties({ account: accountOf(config), ...(domains ? { domains } : {}) }) };
}

function listedIn(config: Config): string[] {
  return (readProperties(config["acme"])["domains"] ?? "").split(/[; ]+/).filter(Boolean);
}
