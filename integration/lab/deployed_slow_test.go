//go:build slow

package lab

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/network"
)

// oneAttack is the shortest drill with one attack that must be mitigated, and one on a link that
// must not be.
const oneAttack = `
title: An attack on a server, and one on a link
lasts: 7s
detector: threshold
timeline:
  - at: 0s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 1kpps, lasts: 7s}
  - at: 0s
    attack: {name: on-link, vector: ntp_amplification, to: [192.0.2.1], rate: 1kpps, lasts: 7s, answered: false}
expect:
  shut: {from: 6s, until: 7s, attack: flood}
  loss: {office: 1%, link: 1%, link6: 1%}
  mitigations: 1
  false_triggers: 0
`

// TestDrillRunsInContainers runs a drill in Docker containers that are created, labelled and linked
// as containerlab would do it. All of them run the tidegate binary. The witness's BIRD is omitted,
// so no image has to be built. The drill command fails unless the expectations in oneAttack are
// met.
func TestDrillRunsInContainers(t *testing.T) {
	routers.Require(t)
	e := startEngine(t, "--bridge=none", "--iptables=false")
	dir := copyLab(t, e)
	file, documents := filepath.Join(dir, network.TopologyFile), filepath.Join(dir, "inventory", "routers.yaml")
	// Reduce the witness to an idle container, and remove its Router document.
	before, rest, _ := strings.Cut(read(t, file), "    witness:\n")
	_, after, _ := strings.Cut(rest, "    # The detector receives")
	write(t, file, before+"    witness: {mgmt-ipv4: 10.250.0.13}\n    # The detector receives"+after)
	edges, _, _ := strings.Cut(read(t, documents), "---\n# Hears")
	write(t, documents, edges)
	deploy(t, e, file, nil)
	scenario := filepath.Join(dir, "attack.yaml")
	write(t, scenario, oneAttack)
	out, err := e.inside(t.Context(), program(t), "drill", "run", scenario, "--deployed", "tidegate", "--dir", filepath.Join(e.dir, "drills"))
	t.Log(out)
	if err != nil {
		t.Error(err)
	}
}
