//go:build linux && long

package clients

import (
	"os"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/repo"
)

// Neither commit changes a version by hand. The second one deletes a module, which must not survive in a build directory.
func TestInstallingAgainUpgrades(t *testing.T) {
	version, err := os.ReadFile(repo.Path("cmd/tokenring/version.txt"))
	if err != nil {
		t.Fatal(err)
	}
	number := strings.Trim(string(version), "v\n")
	const showPython = `python3 -c 'import importlib.metadata as m
print(m.version("tokenring").split("+")[0].replace(".dev", "-dev"), *(f.stem for f in m.files("tokenring") if f.match("mark*.py")))'`
	const showNode = `npm ci >&2; node -p 'require("tokenring/package.json").version + " " + require("tokenring").mark'`
	for name, c := range map[string]struct{ command, show string }{
		"pip from a clone": {`pip install "$CLONE"`, showPython},
		"pip from git":     {`pip install "tokenring @ git+`, showPython},
		"npm":              {"npm install", showNode},
	} {
		t.Run(name, func(t *testing.T) {
			p := packages.WithClone(t, t.TempDir())
			for _, mark := range []string{"mark1", "mark2"} {
				p.Shell(t, `cd "$CLONE"
rm -f transport/client/python/tokenring/mark*
touch transport/client/python/tokenring/`+mark+`.py
echo 'module.exports.mark = "`+mark+`";' >>transport/client/nodejs/lib/index.js
git init -q && git add . && git -c user.name=test -c user.email=test@localhost commit -qm `+mark)
				p.Shell(t, `URL=file://localhost$CLONE COMMIT=$(git -C "$CLONE" rev-parse HEAD)`+"\n"+packages.InstallCommand(t, c.command))
				if got, want := p.Shell(t, c.show), number+" "+mark+"\n"; got != want {
					t.Errorf("installed %q, expected %q", got, want)
				}
			}
		})
	}
}

func TestPackagesOfARelease(t *testing.T) {
	p := packages.WithClone(t, t.TempDir())
	p.Shell(t, `make -C '`+repo.Path()+`' clients VERSION=v1.2.3-rc1 DIST="$PWD"
pip install ./tokenring-1.2.3rc1-py3-none-any.whl
npm install ./tokenring-1.2.3-rc1.tgz`)
	got := p.Shell(t, `python3 -c 'import tokenring; print(tokenring.Client.__name__)'
node -p 'require("tokenring").Client.name + " " + require("tokenring/package.json").version'`)
	if got != "Client\nClient 1.2.3-rc1\n" {
		t.Errorf("the installed packages printed %q", got)
	}
}
