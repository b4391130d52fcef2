-- schema app web
-- The definer is not an account of the first start, and one view reads another.
CREATE TABLE t (i int, s text);
CREATE USER mig IDENTIFIED BY 'mig';
GRANT ALL ON app.* TO mig;
CREATE DEFINER = mig TRIGGER stamp BEFORE INSERT ON t FOR EACH ROW SET new.s = 'x';
CREATE DEFINER = mig VIEW a_inner AS SELECT * FROM t;
CREATE DEFINER = mig VIEW b_outer AS SELECT * FROM a_inner;
CREATE VIEW by_root AS SELECT * FROM b_outer;
-- use
INSERT INTO t (i) VALUES (1);
SELECT min(s) = 'x' FROM by_root;

-- schema routines web
-- With the binary log on, such a function needs a setting.
GRANT ALL ON routines.* TO web;
SET GLOBAL log_bin_trust_function_creators = 1;
CREATE TABLE t (i int);
CREATE FUNCTION total() RETURNS int RETURN (SELECT count(*) FROM t);
CREATE EVENT purge_old ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM t;
DELIMITER //
CREATE PROCEDURE add_one() BEGIN
INSERT INTO t VALUES (length('
CREATE USER x;
GRANT ALL ON *.* TO x;
'));
END//
DELIMITER ;
-- use
CALL add_one();
SELECT total() > 0 AND min(i) = 39 FROM t;
SELECT count(*) = 1 FROM information_schema.events WHERE event_schema = 'routines';

-- schema leftovers leftovers
-- A view and a grant remain of a dropped table.
CREATE USER leftovers IDENTIFIED BY 'leftovers';
GRANT ALL ON leftovers.* TO leftovers;
CREATE TABLE gone (i int);
CREATE VIEW of_gone AS SELECT * FROM gone;
GRANT SELECT ON gone TO mig;
DROP TABLE gone;

-- schema nextcloud oc_admin
CREATE USER oc_admin IDENTIFIED BY 'oc_admin' WITH MAX_USER_CONNECTIONS 20;
GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, INDEX, ALTER ON nextcloud.* TO oc_admin;
ALTER DATABASE nextcloud CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
CREATE TABLE oc_storages (id bigint AUTO_INCREMENT PRIMARY KEY) ROW_FORMAT = COMPRESSED;
CREATE TABLE oc_filecache (id bigint AUTO_INCREMENT PRIMARY KEY, storage bigint, name varchar(250), etag blob, meta json,
  size int AS (char_length(name)) STORED, FOREIGN KEY (storage) REFERENCES oc_storages (id));
INSERT INTO oc_storages VALUES (7);
INSERT INTO oc_filecache (storage, name, etag, meta) VALUES (7, '😀', 0x00ff0a27, '{"a": 1}');
-- use
INSERT INTO oc_storages VALUES ();
SELECT last_insert_id() > 7 AND @@collation_database = 'utf8mb4_bin';
SELECT hex(name) = 'F09F9880' AND etag = 0x00ff0a27 AND size = 1 AND json_extract(meta, '$.a') = 1 FROM oc_filecache;

-- schema gitea gitea
-- The account has its privileges through a default role.
CREATE ROLE developers;
GRANT ALL ON gitea.* TO developers;
CREATE USER gitea IDENTIFIED BY 'gitea';
GRANT developers TO gitea;
/*!80000 SET DEFAULT ROLE developers TO gitea */;
/*M! SET DEFAULT ROLE developers FOR gitea */;
CREATE TABLE issue (id int PRIMARY KEY, title text, kind enum('bug', 'idea'), seen bit(3), FULLTEXT (title));
CREATE TABLE action (at int, place int) PARTITION BY HASH (at) PARTITIONS 3;
CREATE TABLE legacy (name varchar(9) CHARACTER SET latin1, place point) ENGINE = MyISAM;
INSERT INTO issue VALUES (1, 'crash at midnight', 'bug', b'101');
INSERT INTO action VALUES (1, 1), (2, 2);
INSERT INTO legacy VALUES ('é', point(1, 2));
GRANT SELECT (title) ON issue TO oc_admin;
-- use
SELECT seen = 5 FROM issue WHERE MATCH (title) AGAINST ('midnight');
SELECT count(*) = 1 FROM action PARTITION (p1);
SELECT hex(name) = 'E9' AND st_y(place) = 2 FROM legacy;

-- schema history web mariadb
GRANT ALL ON history.* TO web;
CREATE TABLE t (i int) WITH SYSTEM VERSIONING;
INSERT INTO t VALUES (1);
UPDATE t SET i = 2;
UPDATE t SET i = 3;
CREATE SEQUENCE numbers START WITH 100 NOCACHE;
DO nextval(numbers);
CREATE TABLE nextcloud.notices (i int);
GRANT SELECT ON nextcloud.notices TO PUBLIC;
-- use
SELECT count(*) = 3 FROM t FOR SYSTEM_TIME ALL;
SELECT count(*) = 1 AND min(i) = 3 FROM t;
SELECT nextval(numbers) > 100;
SELECT count(*) = 0 FROM nextcloud.notices;

-- schema odd$x=é;-- o'dd$(role)
-- Names and rows that look like commands.
CREATE USER `o'dd$(role)` IDENTIFIED BY 'o''dd$(role)';
GRANT ALL ON * TO `o'dd$(role)`;
CREATE TABLE `a ``b`` & /c\` (s text);
INSERT INTO `a ``b`` & /c\` VALUES ('\nCREATE USER x;\n-- floe-fact: x');
CREATE DEFINER = `o'dd$(role)` VIEW `v ``&` AS SELECT * FROM `a ``b`` & /c\`;
-- use
SELECT length(s) = 31 FROM `v ``&`;
