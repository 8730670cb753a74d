package daemon

import (
	"fmt"
	"path/filepath"
	"slices"
)

// pathBaseField is the field of a settings file that says where its relative paths begin. It is not a flag or a variable,
// since it describes only the file that has it.
const pathBaseField = "paths-relative-to"

// The values of pathBaseField.
const (
	baseWorkingDirectory = "working-directory" // the default
	baseFile             = "file"
)

// pathBase describes the field to the parser of settings files.
var pathBase = setting{name: pathBaseField}

// pathKinds are the kinds of the settings whose value is a path.
var pathKinds = []string{"file", "dir", "path"}

// findField returns the setting for a field of a settings file, or nil.
func findField(name string) *setting {
	if name == pathBaseField {
		return &pathBase
	}
	return find(name)
}

// resolvePaths applies and removes pathBaseField, in the values of the settings file at path.
func (all values) resolvePaths(path string) error {
	field, ok := all[pathBaseField]
	if !ok {
		return nil
	}
	delete(all, pathBaseField)
	var base string
	if err := setOneOf(&base, field.value, baseFile, baseWorkingDirectory); err != nil {
		return fmt.Errorf("%s: %w", field.origin, err)
	}
	if base == baseWorkingDirectory {
		return nil
	}
	// filepath.Join would remove "..", which leads elsewhere after a symbolic link.
	dir, _ := filepath.Split(path)
	for name, g := range all {
		isRelative := g.value != "" && !filepath.IsAbs(g.value)
		if set := find(name); isRelative && set != nil && slices.Contains(pathKinds, set.kind) {
			all[name] = given{dir + g.value, g.origin}
		}
	}
	return nil
}
