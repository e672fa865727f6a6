package manifest_test

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/config/manifest"
)

// TestAmbiguousRates checks that a rate field gets a warning if its point may be a thousands
// separator or its unit means bytes, and that unambiguous rates and other fields get none.
func TestAmbiguousRates(t *testing.T) {
	for fields, want := range map[string]string{
		"capacity: 1.000Mbps":                    `Customer/a: capacity "1.000Mbps" is read as 1Mbps; if the point separates thousands, write 1000Mbps`,
		"circuit: {name: ring, capacity: 10 GB}": `circuit.capacity "10 GB" is read as 80Gbps; B means bytes, so for bits write 10 Gbps`,
		"packet_capacity: 1.500 kpps":            "is read as 1500 packets per second; if the point separates thousands, write 1500 kpps",
		"capacity: 0.125Gbps":                    "",
		"capacity: 1.000.000kbps":                "",
		"capacity: 2.5Gbps":                      "",
		"capacity: 10 GB/s":                      "",
		"capacity: 1.000 apples":                 "",
		"name: 10 GB":                            "",
	} {
		docs, err := manifest.Parse("a.yaml", []byte("{kind: Customer, id: a, "+fields+"}"))
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Join(docs[0].AmbiguousRates(), "\n")
		if !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("AmbiguousRates(%s) = %q, want substring %q", fields, got, want)
		}
	}
}
