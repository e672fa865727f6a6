package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/tidegate/tidegate/internal/cli/output"
)

// manCommand returns the hidden command that writes the man pages of all commands below root. It is
// used to build a release.
func (a *app) manCommand(root *cobra.Command) *cobra.Command {
	c := a.newCommand("man DIRECTORY", "write the manual pages into a directory", "", exactArgs("DIRECTORY"),
		func(_ context.Context, _ *output.Printer, args []string) error {
			helpToMarkdown(root)
			if err := doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "tidegate " + version(), Manual: "tidegate"}, args[0]); err != nil {
				return fmt.Errorf("cannot write the manual pages: %w", err)
			}
			return nil
		})
	c.Hidden = true
	return c
}

// helpToMarkdown escapes the plain-text help of c and its subcommands in place, because cobra/doc
// reads it as Markdown.
func helpToMarkdown(c *cobra.Command) {
	escape := strings.NewReplacer(`\`, `\\`, "<", `\<`, "*", `\*`, "_", `\_`)
	paragraphs := strings.Split(c.Long, "\n\n")
	for i, p := range paragraphs {
		if strings.Contains(p, "  ") {
			// Two spaces indicate aligned columns or an example, which become a code block.
			paragraphs[i] = "\n```\n" + p + "\n```"
		} else {
			paragraphs[i] = escape.Replace(p)
		}
	}
	c.Long = strings.Join(paragraphs, "\n\n")
	c.DisableAutoGenTag = true
	for _, sub := range c.Commands() {
		helpToMarkdown(sub)
	}
}
