package enforcer_test

import (
	"testing"
)

const productionFiles = "../../../integration/routers/testdata/production"

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
