import { expect, test } from "vitest";

import { domainsOf, freeSlot, removal } from "../src/logic/acmeDomains";
import { addressProblem, offerOf } from "../src/logic/secondFactor";

const CONFIG = { acme: "account=a,domains=x.org;y.org", acmedomain0: "z.org,plugin=dns", acmedomain2: "domain=w.org" };

test("domains come from the list and from the numbered settings", () => {
  expect(domainsOf(CONFIG).map((each) => `${each.domain} ${each.plugin}`)).toEqual(["x.org standalone", "y.org standalone", "z.org dns", "w.org standalone"]);
  expect(freeSlot(CONFIG)).toBe("acmedomain1");
});

test("removing a domain keeps the account and the other domains", () => {
  expect(domainsOf(CONFIG).map((each) => removal(CONFIG, each))).toEqual([{ acme: "account=a,domains=y.org" }, { acme: "account=a,domains=x.org" }, { delete: "acmedomain0" }, { delete: "acmedomain2" }]);
});

test("a login offers the factors in its ticket", () => {
  expect(offerOf('PVE:!tfa!{"recovery"%3A[1],"totp"%3Afalse}:0::x').kinds).toEqual(["recovery"]);
  expect(offerOf("PVE:!tfa!%:0::x").kinds).toEqual(["totp", "recovery"]);
});

test("keys need a name in their domain", () => {
  expect(["n1.example.org", "example.org", "badexample.org", "10.0.0.1", "[::1]"].map((name) => Boolean(addressProblem(name, "example.org")))).toEqual([false, false, true, true, true]);
});
