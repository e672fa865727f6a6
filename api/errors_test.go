package api_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/policy/reason"
)

// TestEveryReasonCodeIsExplainedOnce checks that `tidegate help reason-codes` has exactly one
// explanation for each Reason constant of package apierror.
func TestEveryReasonCodeIsExplainedOnce(t *testing.T) {
	explained := map[string]int{}
	for _, r := range append(reason.All(), apierror.Reasons()...) {
		if explained[string(r.Code)]++; explained[string(r.Code)] > 1 || r.Meaning == "" {
			t.Errorf("reason %s is listed twice or has an empty Meaning", r.Code)
		}
	}
	files, err := filepath.Glob("apierror/*.go")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`\bReason\w+ += "(\w+)"`).FindAllSubmatch(text, -1) {
			found++
			if explained[string(m[1])] == 0 {
				t.Errorf("reason %s in %s is missing from Reasons()", m[1], file)
			}
		}
	}
	if found < len(apierror.Reasons()) {
		t.Errorf("found %d Reason constants in the source, want at least %d; check the regular expression", found, len(apierror.Reasons()))
	}
}
