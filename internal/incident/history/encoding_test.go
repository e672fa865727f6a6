package history

import (
	"testing"

	"github.com/tidegate/tidegate/internal/testing/encodingtest"
)

// TestEncodedFields checks that the migration still reads every field of the traffic-history file.
func TestEncodedFields(t *testing.T) {
	encodingtest.CheckFields(t, "testdata/encoded-fields.txt",
		encodingtest.JSONFields[oldLine]("line"),
	)
}
