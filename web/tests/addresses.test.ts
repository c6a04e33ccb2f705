import { expect, it } from "vitest";

import { guestAddresses } from "../src/logic/addresses";

const nic = (name: string, mac: string, ...addresses: unknown[]): unknown => ({ name, "hardware-address": mac, "ip-addresses": addresses.map((address) => ({ "ip-address": address })) });

it("lists the configured NICs first, without loopback and link-local addresses", () => {
  const reply = [nic("lo", "", "127.0.0.1", "::1"), nic("docker0", "02:42:00:00:00:01", "172.17.0.1"), nic("eth0", "bc:24:11:00:00:01", "fe80::1%6", "2001:db8::5", "169.254.0.9", "10.0.0.5")];
  expect(guestAddresses(reply, { net0: "virtio=BC:24:11:00:00:01,bridge=vmbr0" }).map(({ address }) => address)).toEqual(["10.0.0.5", "2001:db8::5", "172.17.0.1"]);
});

it.each([undefined, "text", {}, [null, 1, { "ip-addresses": 5 }], [nic("a", "", { a: 1 }, "<b>", "::2]/path")]])("ignores the malformed reply %j", (reply) => {
  expect(guestAddresses(reply)).toEqual([]);
});

it("limits the number of addresses", () => {
  expect(guestAddresses([nic("a", "", ...Array<string>(5000).fill("10.0.0.1"))])).toHaveLength(200);
});
