package main

import (
	"context"
	_ "embed"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	inv "github.com/tidegate/tidegate/policy/inventory"
)

//go:embed defaults/policies.yaml
var defaultPolicies string

//go:embed defaults/cases.yaml
var defaultCases string

//go:embed defaults/example.yaml
var defaultExample string

//go:embed defaults/scrubber.yaml
var defaultScrubber string

const policyDefaultsLong = `Prints default policies that cover every vector, with comments that explain each choice. Your own
policies take priority over them. The defaults are not active until you apply them; without any
policy, signals are only observed.

  tidegate policy defaults > defaults.yaml
  tidegate apply -f defaults.yaml

--scrubber NAME adds a policy that diverts floods that no rule can separate from legitimate traffic.

Test cases for an example inventory demonstrate the policies:

  tidegate policy defaults --cases > cases.yaml
  tidegate policy defaults --example > example.yaml
  tidegate policy test -f cases.yaml --inventory example.yaml --inventory defaults.yaml`

func (a *app) policyDefaultsCommand() *cobra.Command {
	var cases, example bool
	var scrubber string
	c := a.newCommand("defaults", "print the default policies, with explanatory comments", policyDefaultsLong, exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if p.Format != output.Table {
				return &client.UsageError{Text: "the default policies can be printed only as commented YAML; omit -o"}
			}
			text := defaultPolicies
			printsTestFile := cases || example
			switch {
			case cases && example:
				return &client.UsageError{Text: "--cases and --example print different files; run the command once for each"}
			case scrubber != "" && (printsTestFile || !inv.IsName(scrubber)):
				return &client.UsageError{Text: "--scrubber requires the name of a Scrubber document, and cannot be combined with " +
					"--cases or --example"}
			case scrubber != "":
				text += strings.Replace(defaultScrubber, "NAME", strconv.Quote(scrubber), 1)
			case cases:
				text = defaultCases
			case example:
				text = defaultExample
			}
			_, err := io.WriteString(p.W, text)
			return err
		})
	c.Flags().StringVar(&scrubber, "scrubber", "", "add a policy that diverts inseparable floods to this scrubber")
	c.Flags().BoolVar(&cases, "cases", false, "print test cases for the default policies, for use with policy test")
	c.Flags().BoolVar(&example, "example", false, "print the example inventory that the test cases use")
	return c
}
