package cli

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
)

func TestCheckFlags(t *testing.T) {
	const missing = "--to is missing: a name; see send --help"
	for _, row := range []struct {
		name string
		args []string
		want string
	}{
		{"all is given", []string{"--to", "x", "--fast"}, ""},
		{"a mandatory flag is missing", nil, missing},
		{"a mandatory flag is blank", []string{"--to", " "}, missing},
		{"two of three exclusive flags", []string{"--to", "x", "--slow", "--fast"}, "--fast and --slow are mutually exclusive; use only one"},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := &cobra.Command{Use: "send"}
			c.Flags().String("to", "", "a name")
			for _, name := range []string{"fast", "medium", "slow"} {
				c.Flags().Bool(name, false, "")
			}
			RequireFlags(c, "to")
			c.MarkFlagsMutuallyExclusive("fast", "medium", "slow")
			if err := c.ParseFlags(row.args); err != nil {
				t.Fatal(err)
			}
			switch err := CheckFlags(c); {
			case row.want == "" && err != nil:
				t.Errorf("CheckFlags(%q) = %v, want nil", row.args, err)
			case row.want != "" && (client.ExitCodeFor(err) != client.ExitUsage || err.Error() != row.want):
				t.Errorf("CheckFlags(%q) = %v, want the usage error %q", row.args, err, row.want)
			}
		})
	}
}
