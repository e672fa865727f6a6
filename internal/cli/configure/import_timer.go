package configure

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/importer/netbox"
	"github.com/tidegate/tidegate/internal/node"
)

// CheckImportTimer returns a finding if the packaged import timer would refuse to send its token to
// NetBox, and therefore protect no new links. The timer's settings are in the file import.env beside
// the node's config file. It returns nothing if it cannot read that file, which is optional.
func CheckImportTimer(configFile string) []node.Finding {
	name := filepath.Join(filepath.Dir(configFile), "import.env")
	data, err := os.ReadFile(name)
	if err != nil {
		return nil
	}
	settings := map[string]string{}
	for line := range strings.Lines(strings.ReplaceAll(string(data), "\\\n", " ")) {
		key, value, _ := strings.Cut(strings.NewReplacer(`"`, "", "'", "").Replace(line), "=")
		settings[strings.TrimSpace(key)] = strings.TrimSpace(value)
	}
	args := strings.Fields(settings["SOURCE"])
	hasToken := settings["NETBOX_TOKEN"] != "" || strings.Contains(settings["SOURCE"], "--token-file")
	allowed := slices.Contains(args, "--allow-plaintext") || slices.Contains(args, "--allow-plaintext=true")
	at := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(strings.ToLower(arg), "http://") })
	if at < 0 || !hasToken {
		return nil
	}
	// New only checks its arguments, so the real token is not needed.
	if _, err := netbox.New(args[at], "token", allowed); err != nil {
		return []node.Finding{{Grade: node.Caution, What: "import timer", Text: "it protects no new links until you change SOURCE in " + name + ": " + err.Error()}}
	}
	return nil
}
