package traffic

import (
	"testing"

	"github.com/tidegate/tidegate/internal/testing/encodingtest"
)

// TestEncodedFields checks that scenario files and the JSON output keep their keys.
func TestEncodedFields(t *testing.T) {
	encodingtest.CheckFields(t, "testdata/encoded-fields.txt",
		encodingtest.JSONFields[scenarioSpec]("scenario"),
		encodingtest.JSONFields[streamSpec]("stream"),
		encodingtest.JSONFields[victimSpec]("victim"),
		encodingtest.JSONFields[Options]("options"),
	)
}
