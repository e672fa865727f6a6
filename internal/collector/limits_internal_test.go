package collector

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestHandlerRejectsOversizedQueries checks that a request with too many JSON values, bytes or
// prefixes gets an explanatory error, and that its concurrency slots are released.
func TestHandlerRejectsOversizedQueries(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	// list returns a JSON array of n+1 values.
	list := func(value string, n int) string { return "[" + strings.Repeat(value+",", n) + value + "]" }
	for name, row := range map[string]struct{ path, body, words string }{
		"empty prefixes": {learnedPath, list(`""`, b.limits.maxValues+1), "--memory"},
		"empty matches":  {sumPath, `{"Where":` + list("{}", b.limits.maxValues+1) + "}", "--memory"},
		"one long text":  {samplesPath, `"` + strings.Repeat("x", b.limits.maxOctets), "--memory"},
		"many baselines": {learnedPath, list(`"10.0.0.0/8"`, maxLearnedTargets), "the limit is"},
	} {
		answer := httptest.NewRecorder()
		b.handler("").ServeHTTP(answer, httptest.NewRequest(http.MethodPost, row.path, strings.NewReader(row.body)))
		if answer.Code == http.StatusOK || !strings.Contains(answer.Body.String(), row.words) || len(b.limits.largeSlots)+len(b.limits.runningSlots) > 0 {
			t.Errorf("%s: got status %d, body %s and %d held slots; want an error containing %q and no held slots", name, answer.Code, answer.Body, len(b.limits.largeSlots)+len(b.limits.runningSlots), row.words)
		}
	}
}
