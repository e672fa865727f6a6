package enforcer_test

import (
	"testing"
)

func inRouter(t testing.TB, c *testbed, f func() error) {
	t.Helper()
	if err := c.router.Namespace().Do(f); err != nil {
		t.Fatal(err)
	}
}
