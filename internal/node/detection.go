package node

import (
	"path/filepath"
	"time"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
)

// collectorsFileMaxAge is the age beyond which the collector status file is outdated. A running
// node rewrites the file every minute.
const collectorsFileMaxAge = 2 * time.Minute

func (c Config) collectorsFile() string { return filepath.Join(c.DataDir, "collectors") }

// checkCollectors reports the collector status that the node last saved. Problems are graded
// Caution, because a node works without collectors.
func (c *checker) checkCollectors() {
	const subject = "detection"
	summary, at, err := collectorhealth.ReadSavedSummary(c.cfg.collectorsFile())
	switch {
	case err != nil:
		c.addFinding(Caution, subject, "%s", err)
	case summary.GetCollectors() == 0:
	case len(summary.GetProblems()) > 0:
		for _, p := range summary.GetProblems() {
			c.addFinding(Caution, subject, "%s (as of %s)", p.GetText(), at.UTC().Format(time.RFC3339))
		}
	case summary.GetState() != collectorhealth.OK || c.now.Sub(at) > collectorsFileMaxAge:
		c.addFinding(Caution, subject, "collector status unknown since %s; while the node runs, see tidegate detector status",
			at.UTC().Format(time.RFC3339))
	default:
		c.addFinding(Good, subject, "%d of %d collectors are working", summary.GetCollectorsWorking(), summary.GetCollectors())
	}
}
