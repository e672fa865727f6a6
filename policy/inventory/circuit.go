package inventory

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Circuit is a line that several customers share. All of them state the same name and capacity.
type Circuit struct {
	Name     string                  `level:"5"`
	Capacity flowspec.BytesPerSecond `level:"5"` // for all of its customers together
}

// Bottleneck returns the most that can reach the customer: the smaller of its own capacity and that of its shared circuit.
// It is 0 if the document states neither.
func (d *Customer) Bottleneck() flowspec.BytesPerSecond {
	if d.Capacity == 0 || d.Circuit.Capacity == 0 {
		return max(d.Capacity, d.Circuit.Capacity)
	}
	return min(d.Capacity, d.Circuit.Capacity)
}

// leastPacketCapacity is below what any firewall forwards: a smaller value lacks its k or M.
const leastPacketCapacity = 1000

// capacities checks a customer's packet capacity and circuit. The comparisons are written so that NaN fails them.
func (c *checker) capacities(d *Customer) {
	plausible := d.PacketCapacity >= leastPacketCapacity && d.PacketCapacity <= maxThreshold
	if d.PacketCapacity != 0 && !plausible {
		c.add("packet_capacity", fmt.Sprintf("%s is not a plausible packet capacity", d.PacketCapacity),
			"write what the customer's firewall forwards, such as 500kpps")
	}
	if d.Circuit == (Circuit{}) {
		return
	}
	c.name("circuit.name", d.Circuit.Name)
	plausible = d.Circuit.Capacity >= leastCapacity && d.Circuit.Capacity <= maxThreshold
	if !plausible {
		c.add("circuit.capacity", "it is missing or not plausible", "write the bandwidth of the shared circuit, at least 1Mbps")
	}
}

// circuits checks that the changed customers agree with all others on the capacity of their circuit.
func (c *crossCheck) circuits() {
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
	reference := map[string]*Customer{} // an unchanged customer of each circuit, if there is one
	for d := range c.inv.Customers() {
		if known := reference[d.Circuit.Name]; known == nil || (c.touched[known.Ref()] && !c.touched[d.Ref()]) {
			reference[d.Circuit.Name] = d
		}
	}
	for _, d := range changed {
		if other := reference[d.Circuit.Name]; other.Circuit != d.Circuit {
			c.add(d.Ref(), "circuit.capacity",
				fmt.Sprintf("customer %s states %s for circuit %s", other.ID, other.Circuit.Capacity, d.Circuit.Name),
				"write the same capacity for all customers of the circuit, and apply them together")
		}
	}
}
