package collector

import (
	"testing"

	"github.com/tidegate/tidegate/internal/encodingtest"
	"github.com/tidegate/tidegate/internal/flow"
)

// TestEncodedFields checks that the collector's files, and the queries and results that it
// exchanges with nodes, keep the fields that earlier builds use.
func TestEncodedFields(t *testing.T) {
	encodingtest.CheckFields(t, "testdata/encoded-fields.txt",
		encodingtest.Gob[block]("block"),
		encodingtest.JSON[[]hourlyQuery]("questions"),
		encodingtest.JSON[flow.SumQuery]("flows-query"),
		encodingtest.JSON[flow.SumResult]("flows-result"),
		encodingtest.JSON[flow.SampleQuery]("samples-query"),
		encodingtest.JSON[flow.Samples]("samples-result"),
		encodingtest.JSON[flow.Coverage]("coverage-result"),
		encodingtest.JSON[errorResponse]("error"),
	)
}
