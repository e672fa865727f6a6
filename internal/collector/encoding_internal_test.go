package collector

import (
	"testing"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/testing/encodingtest"
)

// TestEncodedFields checks that the collector's files, and the queries and results that it
// exchanges with nodes, keep the fields that earlier builds use.
func TestEncodedFields(t *testing.T) {
	encodingtest.CheckFields(t, "testdata/encoded-fields.txt",
		encodingtest.GobFields[block]("block"),
		encodingtest.JSONFields[[]hourlyQuery]("questions"),
		encodingtest.JSONFields[flow.SumQuery]("flows-query"),
		encodingtest.JSONFields[flow.SumResult]("flows-result"),
		encodingtest.JSONFields[flow.SampleQuery]("samples-query"),
		encodingtest.JSONFields[flow.Samples]("samples-result"),
		encodingtest.JSONFields[flow.Coverage]("coverage-result"),
		encodingtest.JSONFields[errorResponse]("error"),
	)
}
