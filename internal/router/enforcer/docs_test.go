package enforcer

import (
	"testing"

	"github.com/tidegate/tidegate/internal/docstest"
)

func TestMetricsInDocs(t *testing.T) {
	docstest.Metrics(t, "router metrics", newMetrics(&Enforcer{}).registry)
}
