package detect

import (
	"testing"

	"github.com/tidegate/tidegate/internal/testing/encodingtest"
)

// TestEncodedFields checks that the baselines file keeps the fields that earlier builds wrote.
func TestEncodedFields(t *testing.T) {
	encodingtest.CheckFields(t, "testdata/encoded-fields.txt",
		encodingtest.GobFields[savedState]("state"),
		encodingtest.GobFields[savedZone]("zone"),
	)
}
