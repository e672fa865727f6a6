package audit_test

import (
	"context"
	"testing"
)

// contextOf returns a context that only the returned function cancels.
func contextOf(testing.TB) (context.Context, context.CancelFunc) {
	return context.WithCancel(context.Background())
}
