package inventory

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Circuit is an access line that several customers share. Each of their documents must state the
// same name and capacity.
type Circuit struct {
	Name     string                  `level:"5"`
	Capacity flowspec.BytesPerSecond `level:"5"` // total for all its customers
}

// Bottleneck returns the maximum rate that can reach the customer, which is the smaller of its own
// capacity and that of its shared circuit. It returns 0 if the document states neither.
func (d *Customer) Bottleneck() flowspec.BytesPerSecond {
	if d.Capacity == 0 || d.Circuit.Capacity == 0 {
		return max(d.Capacity, d.Circuit.Capacity)
	}
	return min(d.Capacity, d.Circuit.Capacity)
}

// minPacketCapacity is the lowest accepted packet capacity, in packets per second. Any firewall
// forwards more, so a smaller value indicates a missing k or M suffix.
const minPacketCapacity = 1000

// These are the bounds of a connection capacity, in new flows per second. Even small firewalls
// accept more than the lower one, and ordinary traffic would exceed it. The largest firewalls accept
// a few million.
const (
	minConnectionCapacity = 1000
	maxConnectionCapacity = 1_000_000_000
)

// validateCapacities checks a customer's packet capacity, connection capacity and shared circuit.
// The comparisons are written so that NaN fails them.
func (c *documentValidator) validateCapacities(d *Customer) {
	plausible := d.PacketCapacity >= minPacketCapacity && d.PacketCapacity <= maxThreshold
	if d.PacketCapacity != 0 && !plausible {
		c.addViolation("packet_capacity", fmt.Sprintf("%s is not a plausible packet capacity", d.PacketCapacity),
			"write the packet rate that the customer's firewall can forward, such as 500kpps")
	}
	if d.ConnectionCapacity != 0 {
		c.validateRange("connection_capacity", d.ConnectionCapacity, minConnectionCapacity, maxConnectionCapacity)
	}
	if d.Circuit == (Circuit{}) {
		return
	}
	c.validateName("circuit.name", d.Circuit.Name)
	plausible = d.Circuit.Capacity >= minCapacity && d.Circuit.Capacity <= maxThreshold
	if !plausible {
		c.addViolation("circuit.capacity", "the capacity is missing or not plausible", "write the bandwidth of the shared circuit, at least 1Mbps")
	}
}

// validateSharedCircuits checks that each changed customer states the same capacity for its shared
// circuit as the circuit's other customers.
func (c *crossValidator) validateSharedCircuits() {
	var changed []*Customer
	for _, ref := range sortedRefs(c.touched) {
		d, ok := c.inv.Customer(CustomerID(ref.Name))
		if ok && ref.Kind == KindCustomer && d.Circuit.Name != "" {
			changed = append(changed, d)
		}
	}
	if len(changed) == 0 {
		return
	}
	// Choose one customer of each circuit to compare the others with. An unchanged customer is
	// preferred.
	reference := map[string]*Customer{}
	for d := range c.inv.Customers() {
		if known := reference[d.Circuit.Name]; known == nil || (c.touched[known.Ref()] && !c.touched[d.Ref()]) {
			reference[d.Circuit.Name] = d
		}
	}
	for _, d := range changed {
		if other := reference[d.Circuit.Name]; other.Circuit != d.Circuit {
			c.addViolation(d.Ref(), "circuit.capacity",
				fmt.Sprintf("customer %s states %s for circuit %s", other.ID, other.Circuit.Capacity, d.Circuit.Name),
				"write the same capacity for all customers of the circuit, and apply them together")
		}
	}
}
