package node

import (
	"testing"

	"github.com/tidegate/tidegate/internal/testing/encodingtest"
)

// TestEncodedFields checks that members.json keeps the fields that earlier builds wrote.
func TestEncodedFields(t *testing.T) {
	encodingtest.CheckFields(t, "testdata/encoded-fields.txt",
		encodingtest.JSONFields[[]Member]("members"),
	)
}
