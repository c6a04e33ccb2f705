import { describe, expect, it } from "vitest";

import { createOptions, defaultsFor, findDriverCd, validate, type NewVm, type System } from "../src/logic/newVm";

const form = (system: System, values: Partial<NewVm> = {}): NewVm => ({ ...defaultsFor(system), vmid: "100", storage: "local", bridge: "vmbr0", ...values });
const cloud = (values: Partial<NewVm>): NewVm => form("cloud", { image: "local:import/a.qcow2", ...values });

describe("the options of a new VM", () => {
  it("give Linux VirtIO devices, and leave out empty fields", () => {
    expect(createOptions(form("linux", { format: "qcow2", vlan: " 20 " }))).toEqual({
      vmid: "100",
      cores: 2,
      memory: "2048",
      cpu: "x86-64-v2-AES",
      ostype: "l26",
      scsihw: "virtio-scsi-pci",
      scsi0: "local:32,format=qcow2,discard=on",
      ide2: "none,media=cdrom",
      net0: "virtio,bridge=vmbr0,tag=20",
      boot: "order=scsi0;ide2;net0",
      agent: "1",
    });
  });
  it("allow a VM without disk and bridge", () => {
    const options = createOptions(form("linux", { storage: "", bridge: "", vlan: "20" }));
    expect([options["scsi0"], options["net0"], options["boot"]]).toEqual([undefined, "virtio", "order=ide2;net0"]);
  });
  it("give Windows VirtIO devices only with the driver CD", () => {
    expect(createOptions(form("windows"))).toMatchObject({ sata0: "local:64,discard=on", net0: "e1000e,bridge=vmbr0", boot: "order=sata0;ide2;net0" });
    expect(createOptions(form("windows", { drivers: "local:iso/v.iso" }))).toMatchObject({ scsi0: "local:64,discard=on", ide0: "local:iso/v.iso,media=cdrom" });
  });
  it("configure a cloud image by DHCP, IPv4 or IPv6", () => {
    const ipconfig = (address: string, gateway: string): unknown => createOptions(cloud({ address, gateway }))["ipconfig0"];
    expect(ipconfig("", "10.0.0.1")).toBe("ip=dhcp");
    expect(ipconfig("10.0.0.5/24", "")).toBe("ip=10.0.0.5/24");
    expect(ipconfig("2001:db8::5/64", "fe80::1")).toBe("ip6=2001:db8::5/64,gw6=fe80::1");
  });
  it("keep a password's spaces, and drop the BOM and CRLF of keys", () => {
    expect(createOptions(cloud({ password: " a ", keys: "\uFEFFk 1\r\n\r\nk+2\r\n" }))).toMatchObject({ cipassword: " a ", sshkeys: "k%201%0Ak%2B2" });
  });
  it("omit the cloud-init fields after a change of system", () => {
    expect(createOptions(form("linux", { password: "secret" }))).not.toHaveProperty("cipassword");
  });
});

it.each<[NewVm, string[]]>([
  [form("linux"), []],
  [form("linux", { vmid: "99", name: "a b", cores: "", memory: "8", disk: "0", vlan: "4095" }), ["vmid", "name", "cores", "memory", "disk", "vlan"]],
  [form("linux", { storage: "", disk: "" }), []],
  [form("windows", { storage: "" }), ["storage"]],
  [form("cloud"), ["image"]],
  [cloud({ keys: "-----BEGIN OPENSSH PRIVATE KEY-----" }), ["keys"]],
  [cloud({ address: "10.0.0.5" }), ["address"]],
  [cloud({ address: "10.0.0.5/33" }), ["address"]],
  [cloud({ address: "10.0.0.5/24", gateway: "fe80::1" }), ["gateway"]],
])("validation names the wrong fields (%#)", (vm, fields) => {
  expect(Object.keys(validate(vm))).toEqual(fields);
});

it("finds the newest driver CD", () => {
  expect(findDriverCd(["b:iso/virtio-win-0.1.96.iso", "a:iso/virtio-win-0.1.271.iso", "a:iso/win11.iso"])).toBe("a:iso/virtio-win-0.1.271.iso");
  expect(findDriverCd(["a:iso/win11.iso"])).toBe("");
});
