# Sets up a new database, as an administrator would in the browser.
if Redmine::DefaultData::Loader.no_data?
  Redmine::DefaultData::Loader.load("en")
  Setting.rest_api_enabled = "1"
  User.find_by_login("admin").update!(password: ENV.fetch("ADMIN_PASSWORD"), must_change_passwd: false)
end
