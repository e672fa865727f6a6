package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/internal/cli/client"
)

// MandatorySuffix ends the usage text of a mandatory flag.
const MandatorySuffix = " (mandatory)"

// exclusiveAnnotation is the key under which cobra's MarkFlagsMutuallyExclusive stores a flag's
// groups, each as names separated by spaces. Cobra does not export it.
const exclusiveAnnotation = "cobra_annotation_mutually_exclusive"

// RequireFlags marks the named flags of c as mandatory, also in its help. The error for a missing
// flag quotes the flag's usage text, which should therefore say what to write.
func RequireFlags(c *cobra.Command, names ...string) {
	for _, name := range names {
		c.Flags().Lookup(name).Usage += MandatorySuffix
		c.MarkFlagRequired(name) //nolint:errcheck // fails only for a flag that does not exist
	}
}

// CheckFlags returns a usage error if a mandatory flag of cmd is missing or blank, or if mutually
// exclusive flags are set. It runs before cobra's checks of the same marks, whose messages do not say
// what to do.
func CheckFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if problem := flagProblem(cmd, f); err == nil && problem != "" {
			err = &client.UsageError{Text: problem}
		}
	})
	return err
}

func flagProblem(cmd *cobra.Command, f *pflag.Flag) string {
	mandatory := slices.Contains(f.Annotations[cobra.BashCompOneRequiredFlag], "true")
	value := strings.TrimSpace(f.Value.String())
	if mandatory && (!f.Changed || value == "" || value == "[]") {
		return fmt.Sprintf("--%s is missing: %s; see %s --help", f.Name, strings.TrimSuffix(f.Usage, MandatorySuffix), cmd.CommandPath())
	}
	for _, group := range f.Annotations[exclusiveAnnotation] {
		given := slices.DeleteFunc(strings.Fields(group), func(name string) bool { return !cmd.Flags().Changed(name) })
		if len(given) > 1 {
			return "--" + strings.Join(given, " and --") + " are mutually exclusive; use only one"
		}
	}
	return ""
}
