//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
)

// TestOneTemplateServesNodeForLife sets n3 up for the first start, after a reinstallation and after
// its removal, always from the same files, and then replaces it with n4. No file has join: true.
func TestOneTemplateServesNodeForLife(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, 41)
	d.generate("", 2, 3)
	for n := 1; n <= 3; n++ {
		d.install(n)
	}
	d.await(1, "apply -f "+writeFile(t, d.lab, "a.yaml", "kind: Customer\nid: uni-a\nofficial: [203.0.113.0/24]\n"))
	// serves waits until the node has the cluster's state, and votes.
	serves := func(n int) {
		t.Helper()
		d.await(n, "customer list", "uni-a")
		eventually(t, "three nodes vote", func(context.Context) error {
			if out := d.admin.run("cluster", "status", "-o", "json").Stdout; strings.Count(out, `"voter": true`) != 3 || strings.Count(out, `"answered": true`) != 3 {
				return errors.New(out)
			}
			return nil
		})
	}
	d.nodes[3].Kill()
	d.install(3)
	serves(3)

	for _, next := range []int{3, 4} {
		d.nodes[3].Kill()
		d.await(1, "cluster remove n3 --reason test")
		d.generate("", 2, next)
		d.install(next)
		d.await(1, fmt.Sprintf("cluster join n%d %s:7400 --reason test", next, d.address(next)))
		serves(next)
	}
	if out := d.admin.mustRun("cluster", "status"); regexp.MustCompile(`(?m)^n\d: |must be the same`).MatchString(out) {
		t.Errorf("after the replacement, cluster status warns:\n%s", out)
	}
}

// hostScript turns a new mount namespace into a machine with the package installed. Its arguments are
// a directory for the machine's changes, the program, and the directory cmd/packaging.
const hostScript = `set -e
mount -t tmpfs tmpfs "$1"
mount -t tmpfs tmpfs /var/log
for dir in /etc /var/lib /usr/bin; do
  mkdir -p "$1/upper$dir" "$1/work$dir"
  mount -t overlay overlay -o "lowerdir=$dir,upperdir=$1/upper$dir,workdir=$1/work$dir" "$dir"
done
rm -rf /etc/tidegate /var/lib/tidegate
install "$2" /usr/bin/tidegate
install "$1.systemctl" /usr/bin/systemctl
mkdir /var/lib/units
cp "$3"/*.service /var/lib/units
sh "$3/postinstall.sh"
printf '#!/bin/sh\nexec nsenter --target %d --net --mount /usr/bin/python3 "$@"\n' $$ > "$1.new"
chmod +x "$1.new"
mv "$1.new" "$1.python"
exec sleep 1200
`

// systemctlScript stands in for systemd. It runs the command of the package's unit as its user.
const systemctlScript = `#!/bin/sh
cd /var/lib/units
unit=$2
running() { [ -e "$unit.pid" ] && grep -qs '^State:.[^Z]' "/proc/$(cat "$unit.pid")/status"; }
case $1 in
show)
  echo LoadState=loaded
  if running; then echo ActiveState=active; else echo ActiveState=inactive; fi ;;
is-enabled) [ -e "$unit.enabled" ] && echo enabled ;;
enable) touch "$unit.enabled" ;;
start | restart)
  if running; then kill "$(cat "$unit.pid")"; fi
  while running; do sleep 0.1; done
  . /etc/tidegate/flows.env
  command=$(sed -n 's/^ExecStart=//p' "$unit.service")
  eval "set -- $command"
  setsid setpriv --reuid tidegate --regid tidegate --clear-groups "$@" >> "$unit.log" 2>&1 < /dev/null &
  echo $! > "$unit.pid" ;;
esac
`

// TestAnsibleExampleDeploysAndThenChangesNothing runs the example of the guide against three network
// namespaces without a route out. A third run reinstalls one machine and changes a secret.
func TestAnsibleExampleDeploysAndThenChangesNothing(t *testing.T) {
	routers.Require(t)
	if _, err := exec.LookPath("ansible-playbook"); err != nil {
		routers.Missing(t, "the Debian package ansible-core")
	}
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	newNamespace := func() *routers.Lab {
		return newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	}
	deployer := newNamespace()
	dir := deployer.Dir()
	packaging, err := filepath.Abs("../cmd/packaging")
	must(err, os.CopyFS(dir, os.DirFS("../docs/guide/ansible")),
		deployer.Namespace().Batch("link add lan type bridge", "address add 192.0.2.100/24 dev lan", "link set lan up"))
	for _, name := range []string{"secrets", "documents", "host_vars", "bin"} {
		must(os.Mkdir(filepath.Join(dir, name), 0o700))
	}
	must(os.Symlink(binary, filepath.Join(dir, "bin", "tidegate")))
	admin := &cli{t: t, lab: deployer, servers: []string{"192.0.2.3:7400"}, tlsDir: filepath.Join(dir, "site", "admin")}
	writeFile(t, deployer, "secrets/smtp", "first")
	writeFile(t, deployer, "documents/policies.yaml", admin.mustRun("policy", "defaults"))
	writeFile(t, deployer, "documents/cluster.yaml", "{kind: Customer, id: uni-a, official: [203.0.113.0/24]}\n---\n{kind: Progress, name: default, live_customers: [uni-a]}\n")

	// install gives a node's namespace a fresh machine, and ends all processes of the previous one.
	hosts := map[int]*routers.Lab{}
	installs := 0
	install := func(n int) {
		host := hosts[n]
		must(host.Namespace().Kill())
		installs++
		changes := filepath.Join(host.Dir(), fmt.Sprintf("machine%d", installs))
		must(os.Mkdir(changes, 0o700), os.WriteFile(changes+".systemctl", []byte(systemctlScript), 0o700))
		_, err := host.Start(filepath.Base(changes), "unshare", "--mount", "--propagation", "private", "sh", "-c", hostScript, "sh", changes, binary, packaging)
		must(err)
		eventually(t, "the machine is installed", func(context.Context) error {
			_, err := os.Stat(changes + ".python")
			return err
		})
		writeFile(t, deployer, fmt.Sprintf("host_vars/n%d.yml", n), "ansible_connection: local\nansible_python_interpreter: "+changes+".python\n")
	}
	for n := 1; n <= 3; n++ {
		hosts[n] = newNamespace()
		port := fmt.Sprint("n", n)
		must(netns.IP("-n", deployer.Namespace().Name(), "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", hosts[n].Namespace().Name()))
		must(deployer.Namespace().Batch("link set "+port+" master lan up"), hosts[n].Namespace().Batch(fmt.Sprintf("address add 192.0.2.%d/24 dev eth0", n), "link set eth0 up"))
		install(n)
	}

	// play runs the playbook, and returns the number of hosts on which nothing changed.
	play := func() (unchanged int, output string) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		env := []string{
			"PATH=" + filepath.Join(dir, "bin") + ":" + os.Getenv("PATH"), "HOME=" + dir, "LC_ALL=C.UTF-8",
			"ANSIBLE_REMOTE_TEMP=" + filepath.Join(dir, "tmp"), "ANSIBLE_NOCOLOR=1",
		}
		r, err := deployer.Run(ctx, env, "ansible-playbook", "-i", filepath.Join(dir, "hosts.ini"), filepath.Join(dir, "playbook.yml"))
		if err != nil || r.Code != 0 {
			t.Fatalf("ansible-playbook: exit code %d, %v\n%s%s", r.Code, err, r.Stdout, r.Stderr)
		}
		return strings.Count(r.Stdout, " changed=0 "), r.Stdout
	}
	works := func() {
		t.Helper()
		eventually(t, "three nodes vote, and the customer is live", func(context.Context) error {
			out := admin.run("cluster", "status", "-o", "json").Stdout
			for text, want := range map[string]int{`"voter": true`: 3, `"answered": true`: 3, `"customers_live": 1`: 1, "settings_differ": 0} {
				if got := strings.Count(out, text); got != want {
					return fmt.Errorf("the status has %s %d times, want %d:\n%s", text, got, want, out)
				}
			}
			return nil
		})
	}
	if unchanged, out := play(); unchanged != 0 {
		t.Errorf("the first run left %d hosts unchanged, want none:\n%s", unchanged, out)
	}
	works()
	if unchanged, out := play(); unchanged != 4 {
		t.Errorf("the second run left %d hosts unchanged, want the three nodes and the deployment host:\n%s", unchanged, out)
	}
	install(3)
	writeFile(t, deployer, "secrets/smtp", "second")
	play()
	works()
}
