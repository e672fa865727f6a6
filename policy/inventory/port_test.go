package inventory

import (
	"strings"
	"testing"
)

// TestInvalidCustomerPortsAreRejected checks that each port of a customer needs an interface and
// exactly one valid sFlow or SNMP agent. Duplicates, a mix of both protocols and too many ports
// must be rejected as well.
func TestInvalidCustomerPortsAreRejected(t *testing.T) {
	// The fields of a Port are its sFlow agent, its SNMP agent and its interface.
	for name, row := range map[string]struct {
		ports []Port
		want  string // the fields with violations
	}{
		"sFlow":               {[]Port{{"192.0.2.1", "", "7"}, {"192.0.2.2", "", "7"}}, ""},
		"SNMP":                {[]Port{{"", "[2001:db8::1]:1161", "xe-0/0/1"}}, ""},
		"no source":           {[]Port{{"", "", "7"}}, "ports[0]"},
		"both sources":        {[]Port{{"192.0.2.1", "192.0.2.1", "7"}}, "ports[0]"},
		"no interface":        {[]Port{{"192.0.2.1", "", ""}}, "ports[0].interface"},
		"sFlow with a port":   {[]Port{{"192.0.2.1:6343", "", "7"}}, "ports[0].sflow"},
		"a host name":         {[]Port{{"", "pe1", "7"}}, "ports[0].snmp"},
		"multicast":           {[]Port{{"", "224.0.0.1", "7"}}, "ports[0].snmp"},
		"twice, other syntax": {[]Port{{"", "192.0.2.1", "7"}, {"", "192.0.2.1:161", "7"}}, "ports[1]"},
		"mixed sources":       {[]Port{{"192.0.2.1", "", "7"}, {"", "192.0.2.2", "7"}}, "ports"},
		"too many":            {make([]Port, maxPorts+1), "ports"},
	} {
		var c documentValidator
		c.validateCustomerPorts(row.ports)
		var fields []string
		for _, violation := range c.violations {
			fields = append(fields, violation.Field)
		}
		if got := strings.Join(fields, " "); got != row.want {
			t.Errorf("%s: got violations in the fields %q, want %q", name, got, row.want)
		}
	}
}
