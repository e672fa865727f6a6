package api

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestMultipartRequestHasPerPartAndTotalTimeouts checks that a multipart request may take minutes
// on a slow connection, as long as each part arrives within 30 s and all arrive within 10 minutes.
func TestMultipartRequestHasPerPartAndTotalTimeouts(t *testing.T) {
	t.Parallel()
	// The client sends the given number of parts at the interval every. EOF means that all arrived.
	for _, row := range []struct {
		name  string
		every time.Duration
		parts int
		want  string
	}{
		{"a slow line", 20 * time.Second, 15, "EOF"},
		{"nothing comes", time.Minute, 1, "the next part of the request did not arrive within 30s"},
		{"for ever", 20 * time.Second, 1000, "not all parts of the request arrived within 10m0s"},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				ctx, end := context.WithCancel(t.Context())
				defer end()
				sent := 0
				next := withPartTimeouts(ctx, func() (int, error) {
					select {
					case <-time.After(row.every):
					case <-ctx.Done():
					}
					if sent++; sent > row.parts {
						return 0, io.EOF
					}
					return sent, nil
				})
				var err error
				for err == nil {
					_, err = next()
				}
				if !strings.Contains(err.Error(), row.want) {
					t.Errorf("final error = %v, want it to contain %q", err, row.want)
				}
			})
		})
	}
}

// TestWithPartTimeoutsStopsOnCancel checks that the wait for the next part ends as soon as the
// caller's context is cancelled.
func TestWithPartTimeoutsStopsOnCancel(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		ctx, leave := context.WithCancel(t.Context())
		ended := make(chan struct{})
		defer close(ended)
		next := withPartTimeouts(ctx, func() (int, error) {
			<-ended
			return 0, io.EOF
		})
		start := time.Now()
		time.AfterFunc(time.Second, leave)
		if _, err := next(); !errors.Is(err, context.Canceled) || time.Since(start) != time.Second {
			t.Errorf("next() error = %v after %s, want context.Canceled after 1s", err, time.Since(start))
		}
	})
}
