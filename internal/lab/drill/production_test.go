//go:build slow

package drill_test

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/drill"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

// TestDrillPassesOnProductionLikeRouter runs a fragmented flood against an edge router with a
// stateful firewall, NAT, GRO, a stacked transit interface and BIRD. The run must meet all
// objectives.
func TestDrillPassesOnProductionLikeRouter(t *testing.T) {
	requireLab(t)
	where, remove, err := drill.Topology("")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = remove() }()
	files, err := filepath.Abs("../../../integration/routers/testdata/production")
	if err != nil {
		t.Fatal(err)
	}
	edge := &where.Nodes[slices.IndexFunc(where.Nodes, func(n topology.Spec) bool { return n.Name == "edge1" })]
	edge.Exec = append(edge.Exec,
		[]string{files + ".sh", "eth1", "100000"},
		[]string{"bird", "-c", files + ".conf", "-s", filepath.Join(t.TempDir(), "bird.ctl")},
	)
	scenarios, err := drill.Find([]string{"dns-amplification"}, drill.LabOf(where))
	if err != nil {
		t.Fatal(err)
	}
	s := drill.Session{Config: drill.Config{Binary: tidegateBinary(t)}, Store: drill.Store{Dir: t.TempDir()}, Scenarios: scenarios, Screen: &drill.Screen{W: t.Output()}}
	report, _, err := s.Run(t.Context(), where)
	if err != nil {
		t.Fatal(err)
	}
	run := report.Runs[0]
	if run.Record.Broken != "" {
		t.Errorf("the run was aborted: %s; want it to complete", run.Record.Broken)
	}
	for _, o := range run.Result.Outcomes {
		if !o.Met {
			t.Errorf("objective %q is not met: got %s", o.Text, o.Got)
		}
	}
}
