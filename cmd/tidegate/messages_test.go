package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

var (
	// mention matches the word tidegate with the words that follow it on its line. The first group is
	// set if the text before it announces a command.
	mention = regexp.MustCompile(`((?:: |[Rr]un |[Ss]ee |<code>|(?m:^  )))?(?:^|\b)tidegate((?: [^\s;,()"<|]+)+)`)
	word    = regexp.MustCompile(`^[a-z][a-z-]*$`)
	// prose lists the words that follow an announced "tidegate" where it is the subject of a clause.
	prose = []string{"announces"}
)

// checkMentions returns a description of each unknown command or flag that text names.
func checkMentions(root *cobra.Command, text string) (problems []string, commands int) {
	for _, m := range mention.FindAllStringSubmatch(text, -1) {
		line, _, _ := strings.Cut(m[2], ". ")
		line, _, _ = strings.Cut(line, " tidegate ")
		words := strings.Fields(strings.TrimRight(line, ".:"))
		cmd := root
		for len(words) > 0 {
			i := slices.IndexFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == words[0] || c.HasAlias(words[0]) })
			if i < 0 {
				break
			}
			cmd, words = cmd.Commands()[i], words[1:]
		}
		if cmd == root && (m[1] == "" || len(words) > 0 && slices.Contains(prose, words[0])) {
			continue
		}
		commands++
		isGroup := cmd == root || cmd.HasSubCommands() && cmd.Args == nil
		if isGroup && len(words) > 0 && word.MatchString(words[0]) {
			problems = append(problems, fmt.Sprintf("%q has no command %q", cmd.CommandPath(), words[0]))
		}
		// Later flags may belong to another command in the same sentence.
		for _, w := range words {
			name, isFlag := strings.CutPrefix(w, "--")
			name, _, _ = strings.Cut(name, "=")
			if isFlag && word.MatchString(name) && name != "help" && !isGroup && cmd.Flag(name) == nil {
				problems = append(problems, fmt.Sprintf("%q has no flag --%s", cmd.CommandPath(), name))
			}
			if slices.Contains([]string{"and", "or", "with", "then"}, w) {
				break
			}
		}
	}
	return problems, commands
}

// messagesIn returns the string literals of a Go file, or the text of a template.
func messagesIn(t *testing.T, path string) []string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if filepath.Ext(path) == ".tmpl" {
		return []string{string(data)}
	}
	file, err := parser.ParseFile(token.NewFileSet(), path, data, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for node := range ast.Preorder(file) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // The parser has accepted the literal.
			out = append(out, text)
		}
	}
	return out
}

// TestMessagesNameOnlyRealCommands checks the commands and flags that the product's messages, help
// texts and templates name.
func TestMessagesNameOnlyRealCommands(t *testing.T) {
	root := commandsForHelp()
	root.InitDefaultHelpCmd()
	for _, wrong := range []string{"see tidegate health", "tidegate cluster health", "run tidegate status --all"} {
		if problems, _ := checkMentions(root, wrong); len(problems) != 1 {
			t.Errorf("checkMentions(%q) = %q, want one problem", wrong, problems)
		}
	}
	total := 0
	for _, dir := range []string{"api", "bgp", "cmd", "controller", "internal", "policy"} {
		err := filepath.WalkDir(filepath.Join("..", "..", dir), func(path string, _ fs.DirEntry, err error) error {
			if ext := filepath.Ext(path); err != nil || ext != ".go" && ext != ".tmpl" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			for _, text := range messagesIn(t, path) {
				problems, commands := checkMentions(root, text)
				total += commands
				for _, problem := range problems {
					t.Errorf("%s: %s, in %.200q", path, problem, text)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if total < 200 {
		t.Errorf("found %d commands in messages, want at least 200", total)
	}
}
