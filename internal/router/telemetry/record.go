package telemetry

import (
	"context"
	"fmt"
	"io"
	"time"
)

// Record polls a router once and writes its raw responses to w, followed by comments that show how
// they were parsed. It returns the error of the poll, which it also writes to w.
func Record(ctx context.Context, r Reader, w io.Writer) error {
	start := time.Now()
	fmt.Fprintf(w, "# poll at %s\n", start.UTC().Format(time.RFC3339Nano))
	table, err := r.Read(ctx, w)
	took := time.Since(start).Round(time.Millisecond)
	if err != nil {
		fmt.Fprintf(w, "# failed after %s: %q\n", took, err)
		return err
	}
	fmt.Fprintf(w, "# rules: %d, read in %s\n", len(table.Rules), took)
	if table.Incomplete != "" {
		fmt.Fprintf(w, "# incomplete: %q\n", table.Incomplete)
	}
	for _, rule := range table.Rules {
		if rule.Problem != "" {
			fmt.Fprintf(w, "# %q: %q\n", rule.Name, rule.Problem)
			continue
		}
		fmt.Fprintf(w, "# %q: %s: matched %d packets, %d bytes", rule.Name, rule.Match, rule.Matched.Packets, rule.Matched.Bytes)
		if rule.HasDropped {
			fmt.Fprintf(w, "; dropped %d packets, %d bytes", rule.Dropped.Packets, rule.Dropped.Bytes)
		}
		fmt.Fprintln(w)
	}
	return nil
}
