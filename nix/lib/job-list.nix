# A list of job files as mkCluster's jobs by name. Each file is evaluated by itself, so each can hold an app.
files:
let
  # A file of another flake is a string, such as "${shop}/jobs.nix".
  toPath =
    file:
    if
      (builtins.isPath file || builtins.isString file)
      && builtins.match "/.*\\.nix" (toString file) != null
    then
      /. + builtins.unsafeDiscardStringContext (toString file)
    else
      throw "mkCluster: a list of jobs holds .nix files, such as jobs = [ ./shop.nix ./blog.nix ]";
  # The name only labels the file in messages, and many projects call theirs jobs.nix.
  add =
    found: path:
    let
      stem = builtins.head (builtins.match "(.*)\\.nix" (baseNameOf path));
      name =
        if found ? ${stem} then
          "${stem}-${toString (builtins.length (builtins.attrNames found) + 1)}"
        else
          stem;
    in
    if builtins.elem path (builtins.attrValues found) then
      throw "mkCluster: jobs lists ${baseNameOf path} twice"
    else
      found // { ${name} = path; };
in
builtins.foldl' add { } (map toPath files)
