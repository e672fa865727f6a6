package sleep_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

func TestSleepEndsAfterDurationOrCancellation(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cause := errors.New("shutting down")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 90*time.Second, cause)
		defer cancel()
		began := time.Now()
		if err := sleep.For(ctx, time.Minute); err != nil || time.Since(began) != time.Minute {
			t.Errorf("For(1m) = %v after %v, want nil after a minute", err, time.Since(began))
		}
		if err := sleep.For(ctx, time.Minute); !errors.Is(err, cause) || time.Since(began) != 90*time.Second {
			t.Errorf("For(1m) with a context that expires = %v after %v, want the cause after 90 s", err, time.Since(began))
		}
	})
}
