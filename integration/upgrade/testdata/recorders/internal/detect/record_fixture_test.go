package detect

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestRecordFixture saves learned baselines and a mitigated attack, as a running and as a stopping
// collector does.
func TestRecordFixture(t *testing.T) {
	w := learnedSimulation(t, "{}")
	r := wantDefended(t, w.play(3, host, sim.ReflectionFlood()), host)
	w.inbox.setVerdict(r.ID, clusterVerdict{known: true, mitigated: true})
	file := filepath.Join(os.Getenv("FIXTURES"), "baselines")
	if err := errors.Join(w.snapshot().save(file+"-running"), w.Save(file+"-stopped")); err != nil {
		t.Fatal(err)
	}
}
