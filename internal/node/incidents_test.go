package node

import (
	"strings"
	"testing"
)

// TestHistoryConfigValidatesRetentionDays checks the defaults of the history section, and that it
// rejects invalid numbers of days, unknown keys, and keeping source addresses longer than
// incidents.
func TestHistoryConfigValidatesRetentionDays(t *testing.T) {
	t.Parallel()
	const head = "node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\nhistory: "
	for text, row := range map[string]struct {
		want    History
		problem string
	}{
		"{keep_days: 800}":                      {want: History{800, 30}},
		"{keep_days: 7}":                        {want: History{7, 7}},
		"{keep_sources_days: 3}":                {want: History{400, 3}},
		"{keep_days: 0}":                        {problem: "history.keep_days: is 0"},
		"{keep_days: 400d}":                     {problem: "history.keep_days"},
		"{keep_days: 7, keep_sources_days: 30}": {problem: "history.keep_sources_days: is 30"},
		"{days: 7}":                             {problem: "days"},
	} {
		cfg, err := ParseConfig("n.yaml", "/etc/x", []byte(head+text))
		if cfg.History != row.want || (err == nil) != (row.problem == "") || err != nil && !strings.Contains(err.Error(), row.problem) {
			t.Errorf("ParseConfig(history: %s) = %+v, %v; want %+v and problem %q", text, cfg.History, err, row.want, row.problem)
		}
	}
}
