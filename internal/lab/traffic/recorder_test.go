package traffic

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestRecorderWritesBucketsThenTotals checks the recorder's output format: one line for each time
// bucket, class and event, followed by the totals. The outcome of a request is written later, under
// the time at which the request was sent.
func TestRecorderWritesBucketsThenTotals(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newRecorder(false)
		var out bytes.Buffer
		err := l.writeWhileRunning(t.Context(), &out, func(context.Context) error {
			begin := time.Now()
			l.add(begin, "attack", Received, 1, 40)
			l.add(begin.Add(9*time.Millisecond), "attack", Received, 2, 80)
			l.add(begin.Add(10*time.Millisecond), "attack", Received, 1, 40)
			l.add(begin, "web", Sent, 1, 0)
			<-time.After(200 * time.Millisecond)
			l.add(begin, "web", Answered, 1, 0)
			return nil
		})
		want := `{"at":"2000-01-01T00:00:00Z","class":"attack","event":"received","packets":3,"bytes":120}
{"at":"2000-01-01T00:00:00Z","class":"web","event":"sent","packets":1,"bytes":0}
{"at":"2000-01-01T00:00:00.01Z","class":"attack","event":"received","packets":1,"bytes":40}
{"at":"2000-01-01T00:00:00Z","class":"web","event":"answered","packets":1,"bytes":0}
{"at":"2000-01-01T00:00:00Z","class":"attack","event":"received","packets":4,"bytes":160,"total":true}
{"at":"2000-01-01T00:00:00Z","class":"web","event":"answered","packets":1,"bytes":0,"total":true}
{"at":"2000-01-01T00:00:00Z","class":"web","event":"sent","packets":1,"bytes":0,"total":true}
`
		if diff := cmp.Diff(want, out.String()); err != nil || diff != "" {
			t.Errorf("writeWhileRunning() = %v, want nil; output (-want +got):\n%s", err, diff)
		}
	})
}

// closedWriter fails every write, like a pipe without a reader.
type closedWriter struct{}

var errClosed = errors.New("closed")

func (closedWriter) Write([]byte) (int, error) { return 0, errClosed }

// TestRecorderStopsOnWriteError checks that a failed write cancels the running function and is
// returned.
func TestRecorderStopsOnWriteError(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newRecorder(false)
		err := l.writeWhileRunning(t.Context(), closedWriter{}, func(ctx context.Context) error {
			l.add(time.Now(), "attack", Sent, 1, 40)
			<-ctx.Done()
			return nil
		})
		if !errors.Is(err, errClosed) {
			t.Errorf("writeWhileRunning() = %v, want errClosed", err)
		}
	})
}
