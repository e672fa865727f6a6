package inventory

import (
	"fmt"
	"net/netip"
	"slices"
)

// Port is a customer-facing interface of one of the operator's routers. Its outbound counters
// measure the load of the customer's line. Exactly one of SFlow and SNMP is set.
type Port struct {
	// SFlow is the address of the sFlow agent that sends the interface's counter samples.
	SFlow string `level:"6"`
	// SNMP is the address of the router's SNMP agent, in the format of ParseAgent.
	SNMP      string `level:"6"`
	Interface string `level:"6"` // interface name or ifIndex
}

// maxPorts is the maximum number of ports per customer. It allows for the members of a large link
// aggregation group.
const maxPorts = 16

// validateCustomerPorts checks a customer's ports. Their counters are summed, so all must use the
// same protocol (sFlow or SNMP) and none may be listed twice.
func (c *documentValidator) validateCustomerPorts(ports []Port) {
	if len(ports) > maxPorts {
		c.addViolation("ports", fmt.Sprintf("there are %d ports, but the maximum is %d", len(ports), maxPorts),
			"name the bundle instead of its members")
		return
	}
	agents := make([]netip.AddrPort, len(ports))
	for i, p := range ports {
		field := indexedField("ports", i)
		agents[i] = c.validatePortAgent(field, p)
		c.validateText(field+".interface", p.Interface)
		if p.Interface == "" {
			c.addViolation(field+".interface", "the interface is missing", "write the name or the ifIndex of the interface that faces the customer")
		}
		for j, other := range ports[:i] {
			if agents[j] == agents[i] && other.Interface == p.Interface {
				c.addViolation(field, "the port is listed twice", "remove the duplicate")
			}
		}
	}
	if slices.ContainsFunc(ports, func(p Port) bool { return (p.SNMP == "") != (ports[0].SNMP == "") }) {
		c.addViolation("ports", "some ports use sflow and others snmp", "use either sflow or snmp for all ports of a customer")
	}
}

// validatePortAgent checks that p names exactly one valid sFlow or SNMP agent, and returns the
// agent's address.
func (c *documentValidator) validatePortAgent(field string, p Port) netip.AddrPort {
	if (p.SFlow == "") == (p.SNMP == "") {
		c.addViolation(field, "a port needs exactly one of sflow and snmp",
			"write the source of its counters, such as {sflow: 192.0.2.11, interface: xe-0/0/1}")
		return netip.AddrPort{}
	}
	agent, err := ParseAgent(p.SFlow + p.SNMP)
	address := agent.Addr()
	plain := address.Zone() == "" && !address.Is4In6()
	unicast := !address.IsUnspecified() && !address.IsMulticast()
	valid := err == nil && plain && agent.Port() != 0 && unicast
	if _, err := netip.ParseAddr(p.SFlow); p.SFlow != "" && (err != nil || !valid) {
		c.addViolation(field+".sflow", fmt.Sprintf("%q is not the address of a router", Clip(p.SFlow)),
			"write the exporter's address as tidegate detector status shows it, such as 192.0.2.11")
	}
	if p.SNMP != "" && !valid {
		c.addViolation(field+".snmp", fmt.Sprintf("%q is not the address of a router, with or without a port", Clip(p.SNMP)),
			"write the address of the router's SNMP agent, such as 192.0.2.11 or 192.0.2.11:1161")
	}
	return agent
}
